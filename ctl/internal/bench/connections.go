package bench

import (
	"context"
	"errors"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/ctl/internal/app"
	"github.com/kvorum/kvorum/ctl/internal/exit"
)

// connections are several clients of the same endpoints, shared by many callers.
type connections struct {
	app    *app.App
	cmd    *cobra.Command
	config clientv3.Config
	pool   []*clientv3.Client
}

func connect(a *app.App, cmd *cobra.Command, n int) (*connections, error) {
	cfg, err := a.Config(cmd)
	if err != nil {
		return nil, err
	}
	cs := &connections{app: a, cmd: cmd, config: cfg}
	for range n {
		c, err := a.NewClient(cmd, cfg)
		if err != nil {
			cs.close()
			return nil, err
		}
		cs.pool = append(cs.pool, c)
	}
	return cs, nil
}

// client returns the client of a caller.
func (cs *connections) client(caller int) *clientv3.Client {
	return cs.pool[caller%len(cs.pool)]
}

func (cs *connections) close() {
	for _, c := range cs.pool {
		c.Close()
	}
}

// mustBeEmpty returns an error with the text notEmpty if there are keys with
// the prefix: the command deletes all of them in the end.
func (cs *connections) mustBeEmpty(prefix, notEmpty string) error {
	ctx, cancel := context.WithTimeout(cs.cmd.Context(), cs.app.CommandTimeout)
	defer cancel()
	r, err := cs.client(0).Get(ctx, prefix, clientv3.WithPrefix(), clientv3.WithLimit(1), clientv3.WithKeysOnly())
	if err != nil {
		return cs.app.Explain(cs.cmd.Context(), cs.config, err)
	}
	if len(r.Kvs) > 0 {
		return &exit.Failure{Code: exit.InvalidInput, Err: errors.New(notEmpty)}
	}
	return nil
}
