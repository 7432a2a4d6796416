package failover

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// ErrUnavailable is the error of a call that reached no member, or was handed back. Clients recognize by its text that
// the call was not executed.
var ErrUnavailable = status.Error(codes.Unavailable, fault.HandedBack.Text)

// ErrAbandoned ends a stream or an attempt at an endpoint that has failed, while another one works.
var ErrAbandoned = status.Error(codes.Unavailable, "the member has stopped responding or has lost its leader")

// ErrLearner is the error of a request that a learner has rejected without executing it. A member that replaces its
// disk is a learner for a while, at an address that clients already use.
var ErrLearner = statusOf(fault.LearnerUnsupported)

// errLearnerUnavailable is ErrLearner with another code. Streams resume after it, and etcd's client library does not recognize
// it. That library would repeat a probe at the same learner a hundred times.
var errLearnerUnavailable = status.Error(codes.Unavailable, fault.LearnerUnsupported.Text)

// Moved reports whether a stream has ended only because it belongs at another endpoint. It may be reopened at once.
func Moved(err error) bool { return errors.Is(err, ErrUnavailable) || errors.Is(err, ErrAbandoned) }

// repeatedStatuses are those after which the manual tells HTTP clients to repeat a request.
var repeatedStatuses = []int{http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout}

// HTTPStatus returns the status of an error on /api/v1, given the usual one for its gRPC code. HTTP clients thus repeat
// exactly what Transient does.
func HTTPStatus(err error, usual int) int {
	if Transient(err) && !slices.Contains(repeatedStatuses, usual) && usual != http.StatusTooManyRequests {
		return http.StatusServiceUnavailable
	}
	return usual
}

// Transient reports whether a gRPC call or an HTTP request may succeed when it is repeated. It may have been executed. No such
// error ends a worker, a waiting lock or an agent.
func Transient(err error) bool {
	if err == nil {
		return false
	}
	if Misdirected(err) {
		return true
	}
	var response interface{ HTTPStatus() int }
	if errors.As(err, &response) {
		const noResponse = 0
		if s := response.HTTPStatus(); slices.Contains(repeatedStatuses, s) || s == noResponse || s == http.StatusRequestTimeout {
			return true
		}
	}
	s := status.Convert(err)
	is := func(target error) bool { return errors.Is(err, target) || s.Message() == target.Error() }
	return s.Code() == codes.Unavailable || s.Code() == codes.Canceled || isTimeout(err) ||
		(s.Code() == codes.Internal && isReset(err)) ||
		is(rpctypes.ErrTooManyRequests) || is(rpctypes.ErrNotLeader)
}

// OutOfSpace reports whether a write was rejected for a full disk or quota. That ends when space is freed, so a program that is
// already serving waits for it. A single operation reports it at once, which is why it is not Transient.
func OutOfSpace(err error) bool { return isFault(err, fault.NoSpace, fault.LeaseQuota) }

// SpaceBackoff returns the pauses between attempts after OutOfSpace. They are long, since an operator may have to act.
func SpaceBackoff() pause.Backoff {
	return pause.Backoff{Min: 250 * time.Millisecond, Max: 5 * time.Second}
}

// Misdirected reports whether a request was rejected, without being executed, by a server that the client should not be using: a
// learner, a superseded source, or a standby before its promotion. Clients meet those briefly during a restore or cutover, so
// these errors are Transient. A single operation reports them, since the endpoint may simply be wrong; but see Pool.OutlastCutover.
func Misdirected(err error) bool {
	// A superseded source has the error of a corrupt cluster, because it may be etcd. Real corruption also ends with a repair.
	return isFault(err, fault.LearnerUnsupported, fault.Corrupt) || strings.HasPrefix(status.Convert(err).Message(), standbyRefusal)
}

// standbyRefusal is the text of fault.ReadOnly up to the name of the source.
var standbyRefusal, _, _ = strings.Cut(fault.ReadOnly("SOURCE").Text, "SOURCE")

func isTimeout(err error) bool {
	return status.Code(err) == codes.DeadlineExceeded || errors.Is(err, context.DeadlineExceeded)
}
