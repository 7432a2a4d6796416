package v2

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli/clientcmd/child"
	"github.com/kvorum/kvorum/internal/cli/clientcmd/dirs"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/connect/apiclient"
)

// v2Watch has the flags of watch and exec-watch.
type v2Watch struct {
	*v2
	after     uint64
	recursive bool
}

func (w *v2Watch) register(fs *pflag.FlagSet) {
	fs.Uint64Var(&w.after, "after-index", 0, "begin with the first change after this index")
	fs.BoolVarP(&w.recursive, "recursive", "r", false, "watch everything below the key, too")
}

// next waits for the next change of a key.
func (w *v2Watch) next(cmd *cobra.Command, cfg clientv3.Config, key string) (r v2Response, err error) {
	query := url.Values{"wait": {"true"}, "recursive": {fmt.Sprint(w.recursive)}}
	if w.after > 0 {
		query.Set("waitIndex", fmt.Sprint(w.after+1))
	}
	for {
		sent, err := w.send(cmd.Context(), cfg, apiclient.Request{Method: http.MethodGet, Path: "/v2/keys" + dirs.Absolute([]string{key}), Query: query})
		if cmd.Context().Err() != nil {
			return r, exit.ByInterrupt()
		}
		if err != nil {
			return r, err
		}
		if len(sent.Body) == 0 {
			continue // the server ends long polls without an event from time to time
		}
		if err := json.Unmarshal(sent.Body, &r); err != nil {
			return r, fmt.Errorf("the server does not respond as etcd does: %w", err)
		}
		r.index, w.after = sent.Header.Get("X-Etcd-Index"), r.Node.ModifiedIndex
		return r, nil
	}
}

func (c *v2) watchCommand() *cobra.Command {
	w := v2Watch{v2: c}
	var forever bool
	cmd := &cobra.Command{
		Use: "watch <key>", Short: "Print the next change of a key", Args: v2Key,
		RunE: func(cmd *cobra.Command, args []string) error {
			cfg, err := c.config(cmd)
			if err != nil {
				return err
			}
			for {
				r, err := w.next(cmd, cfg, args[0])
				if err != nil {
					return err
				}
				if !r.Node.Dir {
					if w.recursive {
						fmt.Fprintf(stdout(cmd), "[%s] %s\n", r.Action, r.Node.Key)
					}
					if err := c.print(stdout(cmd), r); err != nil {
						return err
					}
				}
				if !forever {
					return nil
				}
			}
		},
	}
	w.register(cmd.Flags())
	cmd.Flags().BoolVarP(&forever, "forever", "f", false, "keep watching until interrupted")
	return cmd
}

func (c *v2) execWatchCommand() *cobra.Command {
	w := v2Watch{v2: c}
	cmd := &cobra.Command{
		Use: "exec-watch <key> <command> [args...]", Short: "Run a command at each change of a key", Args: v2Key,
		Long: "Run a command at each change of a key. The variables ETCD_WATCH_ACTION, ETCD_WATCH_KEY, ETCD_WATCH_VALUE and ETCD_WATCH_MODIFIED_INDEX describe the change.",
		RunE: func(cmd *cobra.Command, args []string) error {
			args = slices.DeleteFunc(args, func(arg string) bool { return arg == "--" && arg == args[min(1, len(args)-1)] })
			if len(args) < 2 {
				return exit.BadArgsf(" key and command to exec required")
			}
			cfg, err := c.config(cmd)
			if err != nil {
				return err
			}
			var guard child.Guard
			defer guard.Close()
			for {
				r, err := w.next(cmd, cfg, args[0])
				if err != nil {
					return err
				}
				if r.Node.Dir {
					fmt.Fprintf(cmd.ErrOrStderr(), "Ignored dir %s change\n", r.Node.Key)
					continue
				}
				err = guard.Run(cmd.Context(), child.Command{
					Args: args[1:],
					Env: []string{
						"ETCD_WATCH_ACTION=" + r.Action, "ETCD_WATCH_KEY=" + r.Node.Key, "ETCD_WATCH_VALUE=" + r.Node.Value,
						fmt.Sprintf("ETCD_WATCH_MODIFIED_INDEX=%d", r.Node.ModifiedIndex),
					},
					Stdout: cmd.OutOrStdout(), Stderr: cmd.ErrOrStderr(), KeepDaemons: true,
				})
				if err != nil && err != context.Cause(cmd.Context()) {
					fmt.Fprintln(cmd.ErrOrStderr(), err)
				}
			}
		},
	}
	w.register(cmd.Flags())
	cmd.Flags().SetInterspersed(false) // the command has flags of its own
	return cmd
}
