package kv

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/term"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
)

// delFlags are the flags of del, on the command line and in transactions.
type delFlags struct {
	prefix, fromKey, isRange, prevKV bool
	allKeys                          cli.AllKeys
}

func (f *delFlags) register(a *cli.App, fs *pflag.FlagSet) {
	f.allKeys.Register(a, fs)
	fs.BoolVar(&f.prefix, "prefix", false, "delete all keys that begin with <key>")
	fs.BoolVar(&f.fromKey, "from-key", false, "delete all keys greater than or equal to <key>, in byte order")
	fs.BoolVar(&f.isRange, "range", false, "delete all keys from <key> up to, but not including, <range_end>")
	fs.BoolVar(&f.prevKV, "prev-kv", false, "print the deleted key-value pairs")
}

func (f *delFlags) op(a *cli.App, args []string) (clientv3.Op, error) {
	if len(args) == 0 || len(args) > 2 {
		return clientv3.Op{}, exit.BadArgsf("del command needs one argument as key and an optional argument as range_end")
	}
	key, opts, err := span(args, f.prefix, f.fromKey)
	if err != nil {
		return clientv3.Op{}, err
	}
	if len(args) == 2 && !f.isRange && a.Called != cli.Etcdctl {
		return clientv3.Op{}, exit.BadArgsf("del takes one key: run it for each key, or add --range to delete all keys from %q up to %q",
			args[0], args[1])
	}
	// "/" is what remains of "$FOLDER/", and covers all jobs, instances and releases.
	if (f.prefix || f.fromKey) && (args[0] == "" || args[0] == "/") {
		if err := f.allKeys.Require(fmt.Sprintf("%q would delete the keys of all folders, queues and services", args[0])); err != nil {
			return clientv3.Op{}, err
		}
	}
	if f.prevKV {
		opts = append(opts, clientv3.WithPrevKV())
	}
	return clientv3.OpDelete(key, opts...), nil
}

// graceTime is the time to cancel "etcdctl del a b", which deletes a range although it
// looks like two keys.
const graceTime = 2 * time.Second

// DelCommand returns the command del.
func DelCommand(a *cli.App) *cobra.Command {
	var flags delFlags
	var fence fenceFlag
	cmd := &cobra.Command{
		Use:        "del <key> [range_end]",
		Short:      "Delete a key, or a range of keys",
		SuggestFor: []string{"delete", "remove", "rm", "unset"},
		Long: `Delete a key, the keys with a --prefix, or those in the --range [key, range_end),
and print their number. It is not an error if there are none.`,
		Example: `
{{program}} del greeting
{{program}} del config/ --prefix
{{program}} del a c --range          # all keys from a up to c, without c
{{program}} del greeting --prev-kv   # print the old value`,
		ValidArgsFunction: a.CompleteKey(0),
		RunE: func(cmd *cobra.Command, args []string) error {
			op, err := flags.op(a, args)
			if err != nil {
				return err
			}
			if len(args) == 2 && !flags.isRange { // only etcdctl allows that
				fmt.Fprintf(cmd.ErrOrStderr(), "Warning: Keys between %q and %q will be deleted. Please interrupt the command within next 2 seconds to cancel. "+
					"You can provide `--range` flag to avoid the delay.\n", args[0], args[1])
				if err := grace(cmd.Context()); err != nil {
					return err
				}
			}
			return uncertain(a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
				r, err := fence.do(ctx, s, op)
				if err != nil {
					return err
				}
				return a.Print(cmd, delOutput((*pb.DeleteRangeResponse)(r.Del())))
			}, cli.Needs(fence.needs(op)...)))
		},
	}
	flags.register(a, cmd.Flags())
	addFence(a, cmd, &fence)
	return a.Confirm(cmd,
		cli.About("Delete all keys that begin with %q?").If(&flags.prefix),
		cli.About("Delete all keys from %q on?").If(&flags.fromKey))
}

// uncertain says in the error of a write whether it may have been executed.
func uncertain(err error) error {
	if f := (*exit.Failure)(nil); errors.As(err, &f) && f.Code == exit.Error && cli.NoResponse(f.Err) {
		f.Hint = "The change may have been applied, or may still be applied: check before you retry.\n" + f.Hint
	}
	return err
}

// grace waits for graceTime if standard error is a terminal, where the user can
// see the warning and interrupt.
func grace(ctx context.Context) error {
	if !term.IsTerminal(int(os.Stderr.Fd())) {
		return nil
	}
	select {
	case <-time.After(graceTime):
		return nil
	case <-ctx.Done():
		return &exit.Failure{Code: exit.Interrupted, Err: ctx.Err()}
	}
}
