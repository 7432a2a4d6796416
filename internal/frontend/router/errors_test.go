package router

import (
	"context"
	"net/http"
	"slices"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/protocol/fault"
)

func TestErrorResponse_IsRepeatedOverHTTPIfTheGoClientRepeatsIt(t *testing.T) {
	all := []error{context.Canceled, context.DeadlineExceeded, status.Error(codes.Internal, "stream terminated by RST_STREAM")}
	for _, f := range append(slices.Clone(fault.All), fault.ReadOnly("http://source"), fault.Incomplete("http://source")) {
		all = append(all, status.Error(codes.Code(f.Code), f.Text))
	}
	for _, err := range all {
		got := errorResponse(err, nil).Status
		isRepeated := got == http.StatusBadGateway || got == http.StatusServiceUnavailable || got == http.StatusGatewayTimeout
		if want := failover.Transient(err) || err == context.Canceled; isRepeated != want {
			t.Errorf("%v has the status %d", err, got)
		}
	}
}
