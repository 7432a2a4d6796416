package client

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/connect/permission"
	"github.com/kvorum/kvorum/internal/transport/tlsfiles"
)

// login is what a Config says about the user of a client.
type login struct {
	anonymous bool
	user      string // "" with a token or a certificate
}

func loginOf(cfg Config) login {
	mayHaveCertificate := cfg.TLS != nil || tlsfiles.HasCertificate(cfg)
	return login{anonymous: cfg.Username == "" && cfg.Token == "" && !mayHaveCertificate, user: cfg.Username}
}

// mayRead returns permission.Predictor.MayRead for the reader of a folder, or nil if no permissions limit the client.
func (c *Client) mayRead(folder string) func(ctx context.Context, prefix string) bool {
	if c.login.anonymous {
		return nil
	}
	return permission.NewPredictor(pb.NewAuthClient(c.conn.Store.Conn), c.user, c.conn.Timeout, folder).MayRead
}

// user returns the name of the client's user, or "" if that is unknown.
func (c *Client) user(ctx context.Context) string {
	if c.login.user != "" {
		return c.login.user
	}
	session, _ := apiclient.Call[apiclient.Session](ctx, c.conn.API, apiclient.Request{Path: "session"})
	return session.User
}
