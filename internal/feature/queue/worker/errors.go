package worker

import (
	"errors"
	"net/http"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/queue"
)

// asRejection turns the rejection of a gRPC call into the error that its route would have caused. Texts, exit codes and the predicates
// below are then the same for both protocols. It returns other errors unchanged.
func asRejection(err error) error {
	if err == nil {
		return nil
	}
	s := kvstore.StatusOf(err)
	if strings.HasPrefix(s.Message(), "grpc: too much request data is pending") { // a route reports that as transient
		return &apiclient.Error{Response: apiclient.Response{Status: http.StatusServiceUnavailable}, Message: s.Message(), Code: codes.Unavailable}
	}
	if !strings.HasPrefix(s.Message(), "kvorum: ") && !strings.HasPrefix(s.Message(), "etcdserver: ") {
		return err
	}
	return &apiclient.Error{Response: apiclient.Response{Status: kvstore.HTTPStatusOf(err)}, Message: s.Message(), Code: s.Code()}
}

// statusOf returns the HTTP status of a rejected request, or 0.
func statusOf(err error) int {
	if rejected, ok := errors.AsType[*apiclient.Error](err); ok {
		return rejected.Status
	}
	return 0
}

// IsDenial reports whether a server or a load balancer has rejected a request because of its user.
func IsDenial(err error) bool {
	return statusOf(err) == http.StatusUnauthorized || statusOf(err) == http.StatusForbidden
}

// isRefusal reports whether an attempt has certainly added no job.
func isRefusal(err error) bool { return queue.IsRefusal(statusOf(err)) }

// isGone reports whether the claim of a request has ended.
func isGone(err error) bool { return statusOf(err) == http.StatusGone }

// lacksRoute reports whether a server has its HTTP API disabled.
func lacksRoute(err error) bool { return statusOf(err) == http.StatusNotFound }

// isInterruption reports whether a call has only met an election or a member that stops, so that one repetition will probably succeed.
func isInterruption(err error) bool {
	return statusOf(err) == http.StatusServiceUnavailable || status.Code(err) == codes.Unavailable
}
