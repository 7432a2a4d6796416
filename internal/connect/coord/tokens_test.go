package coord

import (
	"context"
	"testing"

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
