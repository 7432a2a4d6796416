package bench

import (
	"context"
	"errors"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/rights"
)

// connections are several clients of the same endpoints, shared by many callers.
type connections struct {
	app  *cli.App
	cmd  *cobra.Command
	pool []*cli.Session
}

// connect opens n sessions of a command that writes the keys with a prefix.
func connect(a *cli.App, cmd *cobra.Command, n int, prefix string) (*connections, error) {
	cfg, err := a.Config(cmd)
	if err != nil {
		return nil, err
	}
	cs := &connections{app: a, cmd: cmd}
	for range n {
		s, err := a.Open(cmd.Context(), cfg, cli.Notices(cli.TerminalOf(cmd)), cli.Needs(rights.Write(rights.Prefix(prefix))))
		if err != nil {
			cs.close()
			return nil, a.ExplainOpen(cmd.Context(), cfg, err)
		}
		cs.pool = append(cs.pool, s)
	}
	return cs, nil
}

// explain adds an exit code and a hint to the error of a request.
func (cs *connections) explain(ctx context.Context, err error) error {
	return cs.pool[0].Explain(ctx, err)
}

// explainMaintenance is explain for a compaction or defragmentation.
func (cs *connections) explainMaintenance(ctx context.Context, err error) error {
	f := cs.pool[0].Explain(ctx, err)
	if cli.IsDenial(err) {
		f.Grants = cs.pool[0].Grants(ctx, rights.Maintain)
	}
	return f
}

// client returns the client of a caller.
func (cs *connections) client(caller int) *clientv3.Client {
	return cs.pool[caller%len(cs.pool)].Client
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
		return cs.explain(cs.cmd.Context(), err)
	}
	if len(r.Kvs) > 0 {
		return &exit.Failure{Code: exit.InvalidInput, Err: errors.New(notEmpty)}
	}
	return nil
}
