package worker

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/queue"
)

// needsGRPC is the remedy for an endpoint that does not serve the calls of queues.
const needsGRPC = "queues need gRPC: connect to a member or a proxy of this version, directly or through a load balancer that forwards gRPC; " +
	"for etcd, run \"kvorum proxy\" in front of it"

// signsOfHTTP are parts of gRPC's errors for a server that speaks only HTTP.
var signsOfHTTP = []string{"HTTP/1.1 header", "missing selected ALPN property", "no application protocol"}

// asRejection turns the rejection of a gRPC call into the error that its route would have caused, which decides the text and the exit code
// of a command. It adds the remedy if the endpoint lacks the service, and returns other errors unchanged.
func asRejection(err error) error {
	if err == nil {
		return nil
	}
	s := kvstore.StatusOf(err)
	if strings.HasPrefix(s.Message(), "grpc: too much request data is pending") { // a route reports that as transient
		return &apiclient.Error{Response: apiclient.Response{Status: http.StatusServiceUnavailable}, Message: s.Message(), Code: codes.Unavailable}
	}
	if queue.LacksService(err) {
		return &apiclient.Error{Response: apiclient.Response{Status: http.StatusNotFound}, Message: s.Message() + "; " + needsGRPC, Code: s.Code()}
	}
	if slices.ContainsFunc(signsOfHTTP, func(sign string) bool { return strings.Contains(s.Message(), sign) }) {
		return fmt.Errorf("%w; %s", err, needsGRPC)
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

// isInterruption reports whether a call has only met an election or a member that stops, so that one repetition will probably succeed.
func isInterruption(err error) bool {
	return statusOf(err) == http.StatusServiceUnavailable || status.Code(err) == codes.Unavailable
}
