package kvstore

import (
	"context"

	"google.golang.org/grpc"
)

// TokenSource provides the tokens of a user whose password is known.
type TokenSource interface {
	// Current returns the token for a call, and logs in if there is none.
	Current(ctx context.Context) (string, error)

	// Attach returns a context whose calls carry a token.
	Attach(ctx context.Context, token string) context.Context

	// Forget discards a rejected token, unless another call has already replaced it.
	Forget(token string)
}

// TokenAttempts is the number of tokens with which a request is sent. The second may come from another request's login,
// and be as outdated as the first, for example after a change of the password.
const TokenAttempts = 3

// WithTokens returns a connection whose calls carry a token. If the token is rejected, the call was not executed, and the
// connection repeats it with a new token.
func WithTokens(conn grpc.ClientConnInterface, tokens TokenSource) grpc.ClientConnInterface {
	return tokenConn{conn, tokens}
}

type tokenConn struct {
	conn   grpc.ClientConnInterface
	tokens TokenSource
}

func (c tokenConn) Invoke(ctx context.Context, method string, in, out any, o ...grpc.CallOption) error {
	for attempt := 1; ; attempt++ {
		token, err := c.tokens.Current(ctx)
		if err != nil {
			return err
		}
		err = c.conn.Invoke(c.tokens.Attach(ctx, token), method, in, out, o...)
		if !NeedsLogin(err) {
			return err
		}
		c.tokens.Forget(token)
		if attempt == TokenAttempts {
			return err
		}
	}
}

func (c tokenConn) NewStream(
	ctx context.Context, desc *grpc.StreamDesc, method string, o ...grpc.CallOption,
) (grpc.ClientStream, error) {
	s := &loginStream{tokenConn: c, ctx: ctx, desc: desc, method: method, options: o}
	if err := s.open(); err != nil {
		return nil, err
	}
	return s, nil
}
