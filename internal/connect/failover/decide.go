package failover

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// An ending says how an attempt has ended.
type ending int

const (
	answered  ending = iota // with a result, or an error that another member would return too
	rejected                // without being executed: it was handed back, reached a learner or found no connection
	abandoned               // by the pool, which knows a working route (F2)
	broken                  // with its connection or its member, or with an error of a balancer
	undecided               // with the member's report that it has given up, for example after an election
)

// facts describe an attempt that has ended.
type facts struct {
	ending     ending
	repeatable bool // executing the request twice does no harm
	recorded   bool // the request has an ID, and its endpoint honors that
	hasNext    bool // another endpoint is worth an attempt
	insists    bool // the error is Unavailable, the caller might not retry, and the call has not taken long
	canceled   bool // the caller no longer waits
}

// An action is what follows an attempt.
type action int

const (
	report       action = iota // return its result
	move                       // make another attempt at once
	retry                      // make another attempt after a pause
	repeatWithID               // make another attempt where the ID is known to be honored; see Pool.writeOnce
)

// decide says whether a gRPC call or an HTTP request is sent again (F1).
func decide(f facts) action {
	switch {
	case f.ending == answered && !f.insists:
		return report
	case f.recorded && f.ending != rejected && f.ending != answered:
		// This comes before cancellation, because writeOnce also chooses the error for an uncertain write.
		return repeatWithID
	case f.canceled:
		return report
	case f.ending == rejected && f.hasNext:
		return move
	case !f.repeatable:
		return report
	case f.ending == abandoned:
		// The working route may be a new connection to the same endpoint.
		return move
	case f.ending == broken && f.hasNext:
		return move
	case f.insists:
		return retry
	}
	// An undecided read may already have waited for its member's timeout, so its caller chooses whether to wait again.
	return report
}

// A read may fail quickly with the code Unavailable, as when the leader changes. Usually etcd's client library repeats it. The pool
// does so itself, within these limits, where it cannot rely on that: for all reads of a proxy, and elsewhere for those in leftToPool.
const (
	retriesMax   = 3
	retryTimeout = 2 * time.Second
)

// leftToPool has the endings of an attempt after which etcd's Go client repeats a get, but not these methods.
var leftToPool = map[string][]ending{
	pb.KV_Txn_FullMethodName:         {broken},
	pb.KV_RangeStream_FullMethodName: {broken, rejected},
}

// A series is the attempts of one unary call, or of one stream before its first response.
type series struct {
	began   time.Time
	method  string
	retries int
	backoff pause.Backoff
}

func newSeries(method string) series { return series{began: time.Now(), method: method} }

// decide completes the facts of an attempt from its error, and returns what follows it. It turns retry into move by pausing.
func (s *series) decide(ctx context.Context, p *Pool, err error, f facts) action {
	f.ending, f.canceled = endingOf(err), ctx.Err() != nil
	isLastResort := p.options.Proxy || slices.Contains(leftToPool[s.method], f.ending)
	f.insists = isLastResort && status.Code(err) == codes.Unavailable && s.retries < retriesMax && time.Since(s.began) < retryTimeout
	if then := decide(f); then != retry {
		return then
	}
	s.retries++
	if !s.backoff.Wait(ctx) {
		return report
	}
	return move
}

// endingOf classifies the result of a gRPC call.
func endingOf(err error) ending {
	switch code := status.Code(err); {
	case err == nil:
		return answered
	case err == ErrAbandoned:
		return abandoned
	case errors.Is(err, ErrUnavailable), errors.Is(err, ErrLearner):
		return rejected
	case code == codes.Canceled, code == codes.Internal && isReset(err), isFault(err, fault.Stopped):
		return broken
	case code != codes.Unavailable, isFault(err, fault.NoLeader, fault.AttemptTooOld):
		return answered
	case isFault(err, fault.All...):
		return undecided
	}
	return broken
}

// isReset reports whether an error with the code Internal comes from a balancer that has lost its server. gRPC has no
// other sign of that than its text.
func isReset(err error) bool {
	text := status.Convert(err).Message()
	return strings.Contains(text, "RST_STREAM") || strings.Contains(text, "without sending trailers")
}

// isUncertain reports whether a write may have been executed although its attempt has failed.
func isUncertain(err error) bool {
	ending := endingOf(err)
	return ending != answered && ending != rejected
}
