package failover

import (
	"context"
	"errors"
	"math/rand/v2"
	"net/http"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/fault"
	"github.com/kvorum/kvorum/internal/base/pause"
)

// ErrUnavailable is the error of a call that reached no member, or was handed back. Clients recognize by its text that
// the call was not executed.
var ErrUnavailable = status.Error(codes.Unavailable, fault.HandedBack.Text)

// ErrAbandoned ends a stream or an attempt at an endpoint that has failed, while another one works.
var ErrAbandoned = status.Error(codes.Unavailable, "the member has stopped responding or has lost its leader")

// ErrLearner is the error of a request that a learner has rejected without executing it. A member that replaces its
// disk is a learner for a while, at an address that clients already use.
var ErrLearner = statusOf(fault.LearnerUnsupported)

// Moved reports whether a stream has ended only because it belongs at another endpoint. It may be reopened at once.
func Moved(err error) bool { return errors.Is(err, ErrUnavailable) || errors.Is(err, ErrAbandoned) }

// Unavailable reports whether an HTTP status means that its endpoint cannot serve a request, although another one may.
func Unavailable(httpStatus int) bool {
	const canceled = 499 // a server that shuts down cancels its requests
	return httpStatus == http.StatusServiceUnavailable || httpStatus == canceled
}

// Transient reports whether a gRPC call or an HTTP request may succeed when it is repeated. It may have been executed.
func Transient(err error) bool {
	var response interface{ HTTPStatus() int }
	if errors.As(err, &response) {
		const noResponse = 0
		lost := []int{noResponse, http.StatusRequestTimeout, http.StatusBadGateway, http.StatusGatewayTimeout}
		if s := response.HTTPStatus(); Unavailable(s) || slices.Contains(lost, s) {
			return true
		}
	}
	s := status.Convert(err)
	is := func(target error) bool { return errors.Is(err, target) || s.Message() == target.Error() }
	return s.Code() == codes.Unavailable || s.Code() == codes.Canceled || isTimeout(err) ||
		(s.Code() == codes.Internal && isReset(err)) ||
		is(rpctypes.ErrTooManyRequests) || is(rpctypes.ErrNotLeader)
}

func isTimeout(err error) bool {
	return status.Code(err) == codes.DeadlineExceeded || errors.Is(err, context.DeadlineExceeded)
}

// The pauses of a Backoff. The longest is short enough to renew a lease soon after an outage.
const (
	pauseMin = 25 * time.Millisecond
	pauseMax = 500 * time.Millisecond
)

// Backoff spaces out the attempts of one operation. The zero value is ready for use.
type Backoff struct {
	pause time.Duration
	ended time.Time // when the last pause ended
}

// Wait pauses before the next attempt, and reports whether ctx is still active. Pauses double, with jitter so that
// clients do not retry in step. They start over after an attempt that has lasted for a while, such as a working watch.
func (b *Backoff) Wait(ctx context.Context) bool {
	if time.Since(b.ended) > 2*pauseMax {
		b.pause = 0
	}
	b.pause = min(max(2*b.pause, pauseMin), pauseMax)
	active := pause.For(ctx, b.pause-rand.N(b.pause/4))
	b.ended = time.Now()
	return active
}
