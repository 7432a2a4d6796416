package standby_test

import (
	"net"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/internal/transport/rpc"
	"github.com/kvorum/kvorum/kvorumtest"
)

// TestSource_RequestsHandBack checks that a follower asks for its calls to be handed back only if it has another endpoint.
func TestSource_RequestsHandBack(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	// The source refuses each call with an error that quotes the header, and the follower shows that error in its status.
	source := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, s grpc.ServerStream) error {
		return grpcstatus.Errorf(codes.FailedPrecondition, "header %q", rpc.LastHeader(s.Context(), extension.HandBackHeader))
	}))
	t.Cleanup(source.Stop)
	var endpoints []string
	for _, want := range []string{`header ""`, `header "true"`} {
		l := must(net.Listen("tcp", "127.0.0.1:0"))(t)
		go source.Serve(l)
		endpoints = append(endpoints, "http://"+l.Addr().String())
		to := kvorumtest.Start(t, 1, "--follow="+strings.Join(endpoints, ",")).Client()
		var got string
		wait.For(t, "the error of the source", func() bool {
			got = status(t, to).Error
			return got != ""
		})
		if !strings.Contains(got, want) {
			t.Errorf("with %d endpoints: got %s, want %s", len(endpoints), got, want)
		}
	}
}
