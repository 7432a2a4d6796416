package kvstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/protocol/fault"
)

// Error is the rejection of a request by a route.
type Error struct {
	Status   int // HTTP status code
	Message  string
	Field    string // the parameter that is not valid, if any
	Exceeded string // the name of the limit that is reached, if any
	Details  any    // a struct with further fields for the body, or nil; see route.Route.Details
}

// ErrorBody is the body of every response with an error.
type ErrorBody struct {
	Error    string   `json:"error"`
	Code     uint32   `json:"code" doc:"gRPC status code."`
	Field    string   `json:"field,omitempty" doc:"The parameter that is not valid."`
	Exceeded string   `json:"exceeded,omitempty" doc:"With status 429: the name of a limit of this API."`
	Grants   []string `json:"grants,omitempty" doc:"With status 403: the commands that grant the missing permissions."`
}

// Errorf returns an Error with an HTTP status.
func Errorf(status int, format string, args ...any) *Error {
	return &Error{Status: status, Message: fmt.Sprintf(format, args...)}
}

// Invalid returns the error for a bad parameter. The text continues the sentence that the name of the field begins:
// Invalid("ttl", "must be positive").
func Invalid(field, format string, args ...any) *Error {
	return &Error{Status: http.StatusBadRequest, Message: field + " " + fmt.Sprintf(format, args...), Field: field}
}

// Exceeded returns the error for a request beyond a limit that docs/reference/limits.md names. The text gives the remedy.
func Exceeded(limit, format string, args ...any) *Error {
	message := fmt.Sprintf("the limit %s is reached: %s", limit, fmt.Sprintf(format, args...))
	return &Error{Status: http.StatusTooManyRequests, Message: message, Exceeded: limit}
}

func (e *Error) Error() string { return e.Message }

// Unauthorized is an error with a gRPC status that has the HTTP status 401, whatever its code is.
type Unauthorized struct{ Err error }

func (u Unauthorized) Error() string { return u.Err.Error() }

// grpcCodes are the codes in the bodies of errors, by HTTP status.
var grpcCodes = map[int]codes.Code{
	http.StatusBadRequest:            codes.InvalidArgument,
	http.StatusUnauthorized:          codes.Unauthenticated,
	http.StatusForbidden:             codes.PermissionDenied,
	http.StatusNotFound:              codes.NotFound,
	http.StatusMethodNotAllowed:      codes.Unimplemented,
	http.StatusConflict:              codes.Aborted,
	http.StatusGone:                  codes.NotFound,
	http.StatusPreconditionFailed:    codes.FailedPrecondition,
	http.StatusRequestEntityTooLarge: codes.InvalidArgument,
	http.StatusTooManyRequests:       codes.ResourceExhausted,
	http.StatusServiceUnavailable:    codes.Unavailable,
	http.StatusInsufficientStorage:   codes.ResourceExhausted,
}

// httpStatuses are the usual statuses of gRPC codes, as etcd's gateway has them. The others have 500.
var httpStatuses = map[codes.Code]int{
	codes.Canceled:           499,
	codes.InvalidArgument:    http.StatusBadRequest,
	codes.FailedPrecondition: http.StatusBadRequest,
	codes.OutOfRange:         http.StatusBadRequest,
	codes.Unauthenticated:    http.StatusUnauthorized,
	codes.PermissionDenied:   http.StatusForbidden,
	codes.NotFound:           http.StatusNotFound,
	codes.AlreadyExists:      http.StatusConflict,
	codes.Aborted:            http.StatusConflict,
	codes.ResourceExhausted:  http.StatusTooManyRequests,
	codes.Unimplemented:      http.StatusNotImplemented,
	codes.Unavailable:        http.StatusServiceUnavailable,
	codes.DeadlineExceeded:   http.StatusGatewayTimeout,
}

// HTTPStatusOf returns the status with which a route reports an error.
func HTTPStatusOf(err error) int {
	e, ofRoute := errors.AsType[*Error](err)
	switch {
	case ofRoute:
		return e.Status
	case NeedsLogin(err) || errors.As(err, new(Unauthorized)):
		return http.StatusUnauthorized
	case Is(err, rpctypes.ErrRequestTooLarge):
		return http.StatusRequestEntityTooLarge
	}
	return cmp.Or(httpStatuses[StatusOf(err).Code()], http.StatusInternalServerError)
}

// Is reports whether err is one of etcd's errors, such as rpctypes.ErrLeaseNotFound, whether or not the client
// library has converted it.
func Is(err, target error) bool {
	return err != nil && (errors.Is(err, target) || status.Convert(err).Message() == target.Error())
}

// NeedsLogin reports whether the store has rejected a call because its credentials are missing or not valid.
func NeedsLogin(err error) bool {
	return Is(err, rpctypes.ErrUserEmpty) || Is(err, rpctypes.ErrInvalidAuthToken) ||
		Is(err, rpctypes.ErrAuthOldRevision) || Is(err, rpctypes.ErrAuthFailed)
}

// Denied reports whether the store has rejected a call because of its user, for example one that is suspended.
func Denied(err error) bool {
	return NeedsLogin(err) || Is(err, rpctypes.ErrPermissionDenied) || status.Code(err) == codes.PermissionDenied
}

// IsAtWatcherQuota reports whether a response rejects a watcher because its user has too many. r may be nil.
func IsAtWatcherQuota(r *pb.WatchResponse) bool {
	return strings.HasSuffix(r.GetCancelReason(), fault.WatcherQuota.Text)
}

// StatusOf returns the code and the text with which an error is reported.
func StatusOf(err error) *status.Status {
	if e, ok := errors.AsType[*Error](err); ok {
		return status.New(cmp.Or(grpcCodes[e.Status], codes.Unknown), "kvorum: "+e.Message)
	}
	if u, ok := errors.AsType[Unauthorized](err); ok {
		return status.Convert(u.Err)
	}
	if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return status.FromContextError(err)
	}
	return status.Convert(err)
}
