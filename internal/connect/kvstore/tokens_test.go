package kvstore

import (
	"context"
	"strconv"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
)

// tokenList yields its next token after each rejection.
type tokenList []string

func (l *tokenList) Current(context.Context) (string, error)            { return (*l)[0], nil }
func (*tokenList) Attach(ctx context.Context, _ string) context.Context { return ctx }
func (l *tokenList) Forget(string)                                      { *l = (*l)[1:] }

func TestWithTokens_OutlastsAReplacementThatIsOutdatedToo(t *testing.T) {
	for want, tokens := range map[error]tokenList{
		nil:                              {"old", "old", "valid"},
		rpctypes.ErrGRPCInvalidAuthToken: {"old", "old", "old", "valid"},
	} {
		server := intercepted{invoke: func(context.Context, string, any, any, *grpc.ClientConn, ...grpc.CallOption) error {
			if tokens[0] != "valid" {
				return rpctypes.ErrGRPCInvalidAuthToken
			}
			return nil
		}}
		if err := WithTokens(server, &tokens).Invoke(t.Context(), "method", nil, nil); err != want {
			t.Errorf("got %v, want %v", err, want)
		}
	}
}

// cancelingServer counts logins and the requests of streams. Its nth watch stream cancels its watcher with the nth
// reason, and later streams accept theirs.
type cancelingServer struct {
	grpc.ClientStream
	reasons                   []error
	logins, streams, requests int
}

func (s *cancelingServer) Invoke(_ context.Context, _ string, _, out any, _ ...grpc.CallOption) error {
	s.logins++
	out.(*pb.AuthenticateResponse).Token = strconv.Itoa(s.logins)
	return nil
}

func (s *cancelingServer) NewStream(context.Context, *grpc.StreamDesc, string, ...grpc.CallOption) (grpc.ClientStream, error) {
	s.streams++
	return s, nil
}

func (s *cancelingServer) SendMsg(any) error {
	s.requests++
	return nil
}

func (s *cancelingServer) RecvMsg(m any) error {
	if r := m.(*pb.WatchResponse); s.streams <= len(s.reasons) {
		r.Canceled, r.CancelReason = true, s.reasons[s.streams-1].Error()
	}
	return nil
}

func TestWithPassword_RepeatsTheRequestOfARejectedStream(t *testing.T) {
	outdated, denied := rpctypes.ErrGRPCInvalidAuthToken, rpctypes.ErrGRPCPermissionDenied
	for name, c := range map[string]struct {
		reasons  []error
		attempts int
		canceled bool
	}{
		"two outdated tokens":       {[]error{outdated, outdated}, 3, false},
		"three outdated tokens":     {[]error{outdated, outdated, outdated}, 3, true},
		"expired token at etcd 3.4": {[]error{denied}, 2, false},
		"missing permission":        {[]error{denied, denied, denied}, 2, true},
	} {
		t.Run(name, func(t *testing.T) {
			server := &cancelingServer{reasons: c.reasons}
			stream, err := pb.NewWatchClient(WithPassword(server, "user", "password")).Watch(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			if err := stream.Send(new(pb.WatchRequest)); err != nil {
				t.Fatal(err)
			}
			if r, err := stream.Recv(); err != nil || r.Canceled != c.canceled {
				t.Errorf("got %v and %v, want canceled = %t", r, err, c.canceled)
			}
			if server.requests != c.attempts || server.logins != c.attempts {
				t.Errorf("got %d requests and %d logins, want %d of each", server.requests, server.logins, c.attempts)
			}
		})
	}
}
