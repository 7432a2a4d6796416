package kv

import (
	"context"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/cli/tty"
	"github.com/kvorum/kvorum/internal/feature/keys"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
)

// putFlags are the flags of put, on the command line and in transactions.
type putFlags struct {
	lease                            string
	prevKV, ignoreValue, ignoreLease bool

	leaseID clientv3.LeaseID // set by op
}

func (f *putFlags) register(fs *pflag.FlagSet) {
	fs.StringVar(&f.lease, "lease", "0", "ID of the lease to attach to the key, in hexadecimal")
	fs.BoolVar(&f.prevKV, "prev-kv", false, "print the previous key-value pair")
	fs.BoolVar(&f.ignoreValue, "ignore-value", false, "keep the current value, to change only the lease")
	fs.BoolVar(&f.ignoreLease, "ignore-lease", false, "keep the current lease")
}

// op returns the operation. It calls value if args do not contain the value.
func (f *putFlags) op(a *cli.App, args []string, value func() (string, error)) (clientv3.Op, error) {
	var op clientv3.Op
	if len(args) == 0 || len(args) > 2 {
		return op, exit.BadArgsf("put command needs 1 argument and input from stdin or 2 arguments")
	}
	if f.ignoreValue && len(args) > 1 {
		return op, exit.BadArgsf("put command needs only 1 argument when 'ignore-value' is set")
	}
	var val string
	switch {
	case f.ignoreValue:
	case len(args) == 2:
		val = args[1]
	default:
		var err error
		if val, err = value(); err != nil {
			return op, err
		}
	}
	var err error
	if f.leaseID, err = a.ParseLeaseID(f.lease); err != nil {
		return op, exit.BadArgsf("bad lease ID (%w), expecting ID in Hex", err)
	}

	var opts []clientv3.OpOption
	if f.leaseID != 0 {
		opts = append(opts, clientv3.WithLease(f.leaseID))
	}
	if f.prevKV {
		opts = append(opts, clientv3.WithPrevKV())
	}
	if f.ignoreValue {
		opts = append(opts, clientv3.WithIgnoreValue())
	}
	if f.ignoreLease {
		opts = append(opts, clientv3.WithIgnoreLease())
	}
	return clientv3.OpPut(args[0], val, opts...), nil
}

// PutCommand returns the command put.
func PutCommand(a *cli.App) *cobra.Command {
	var flags putFlags
	var fence fenceFlag
	var seconds int64
	cmd := &cobra.Command{
		Use:        "put <key> [value]",
		Short:      "Store a value under a key",
		SuggestFor: []string{"set", "write", "update", "mk"},
		Long: `Create or overwrite a key.

Without a value on the command line, it is read from standard input, including
any newline at the end. Write "--" before a key or value that begins with a dash.`,
		Example: `
{{program}} put greeting hello
{{program}} put config/app < app.yaml          # read the value from a file
{{program}} put --prev-kv greeting bye         # print the old value
{{program}} put --lease=694d81417acd4754 a b   # a is deleted when the lease expires
{{program}} put -- -5 minus-five               # the key is "-5"`,
		ValidArgsFunction: a.CompleteKey(0),
		RunE: func(cmd *cobra.Command, args []string) error {
			expires := cmd.Flags().Changed("ttl")
			if expires && (seconds < 1 || seconds > int64(keys.TTLMax/time.Second)) {
				return exit.BadArgsf("--ttl must be from 1 second to 10 years")
			}
			if expires && (flags.lease != "0" || flags.ignoreLease) {
				return exit.BadArgsf("--ttl gives the key a lease of its own, so it cannot be combined with --lease or --ignore-lease")
			}
			op, err := flags.op(a, args, func() (string, error) { return tty.ReadValue(cmd, "KEY", a.RequestBytesMax(cmd)) })
			if err != nil {
				return err
			}
			needs := fence.needs(op)
			if flags.leaseID != 0 {
				needs = append(needs, rights.Write(rights.LeaseKeys()))
			}
			if expires {
				needs = append(needs, rights.Read(rights.Key(args[0])))
			}
			return uncertain(a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
				if expires {
					put := &pb.PutRequest{Key: op.KeyBytes(), Value: op.ValueBytes(), PrevKv: flags.prevKV, IgnoreValue: flags.ignoreValue}
					commit := func(op txn.Op) (*pb.TxnResponse, error) {
						return fence.client(s).Txn(ctx, &pb.TxnRequest{Success: []txn.Op{op}})
					}
					r, err := keys.TTLWrite{Store: s.Store, Put: put, Seconds: seconds, Commit: commit}.Do(ctx)
					if err != nil {
						return clientv3.ContextError(ctx, err)
					}
					return a.Print(cmd, putOutput(r))
				}
				r, err := fence.do(ctx, s, op)
				if err != nil {
					return err
				}
				if a.Called != cli.Etcdctl {
					defer noteBypassedStages(ctx, cmd, s, args[0])
				}
				return a.Print(cmd, putOutput((*pb.PutResponse)(r.Put())))
			}, cli.Needs(needs...)))
		},
	}
	flags.register(cmd.Flags())
	addFence(a, cmd, &fence)
	if a.Called != cli.Etcdctl {
		cli.SecondsVar(cmd.Flags(), &seconds, "ttl", 0, "seconds after which the key is deleted, unless it is written again")
		cmd.Example += `
{{program}} put --ttl 30s host/a up            # repeat it as a heartbeat`
	}
	return cmd
}
