package worker

import (
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/protocol/fault"
)

func TestAsRejection_KeepsWhetherAnErrorIsTransient(t *testing.T) {
	for _, f := range fault.All {
		received := status.Error(codes.Code(f.Code), f.Text)
		got := asRejection(received)
		if failover.Transient(got) != failover.Transient(received) || failover.Misdirected(got) != failover.Misdirected(received) {
			t.Errorf("%q is classified differently as %#v", f.Text, got)
		}
	}
	if err := asRejection(nil); err != nil {
		t.Error(err)
	}
}
