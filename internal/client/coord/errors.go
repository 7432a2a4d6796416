package coord

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Error is the rejection of a request by a route. Its body is {"error": Message, "code": N}, plus Fields.
type Error struct {
	Status  int // of HTTP
	Message string
	Fields  map[string]any
}

// Errorf returns an Error with an HTTP status.
func Errorf(status int, format string, args ...any) *Error {
	return &Error{Status: status, Message: fmt.Sprintf(format, args...)}
}

// Invalid returns the error for a bad parameter. The text continues the sentence that the name of the field begins:
// Invalid("ttl", "must be positive").
func Invalid(field, format string, args ...any) *Error {
	return Errorf(http.StatusBadRequest, "%s %s", field, fmt.Sprintf(format, args...)).With("field", field)
}

// With adds a field to the body, and returns e.
func (e *Error) With(name string, value any) *Error {
	if e.Fields == nil {
		e.Fields = map[string]any{}
	}
	e.Fields[name] = value
	return e
}

func (e *Error) Error() string { return e.Message }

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

// WriteError sends the response for an error.
func WriteError(w http.ResponseWriter, err error) {
	body, httpStatus := map[string]any{}, 0
	if e := (*Error)(nil); errors.As(err, &e) {
		code, known := grpcCodes[e.Status]
		if !known {
			code = codes.Unknown
		}
		maps.Copy(body, e.Fields)
		body["error"], body["code"], httpStatus = "kvorum: "+e.Message, uint32(code), e.Status
	} else {
		s := status.Convert(err)
		if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
			s = status.FromContextError(err)
		}
		body["error"], body["code"], httpStatus = s.Message(), uint32(s.Code()), runtime.HTTPStatusFromCode(s.Code())
		switch {
		case NeedsLogin(err):
			httpStatus = http.StatusUnauthorized
		case Is(err, rpctypes.ErrRequestTooLarge):
			httpStatus = http.StatusRequestEntityTooLarge
		}
	}
	write(w, Response{Status: httpStatus, JSON: body})
}
