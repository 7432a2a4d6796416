// Package kv implements the commands that read, write and watch keys: get, put, del, txn, watch and compaction.
package kv

import (
	"context"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/term"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/clientcmd/history"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/cli/rights"
)

// getFlags are the flags of get, on the command line and in transactions.
type getFlags struct {
	prefix, fromKey              bool
	limit, rev                   int64
	order, sortBy                string
	consistency                  string
	keysOnly, countOnly          bool
	minModRev, maxModRev         int64
	minCreateRev, maxCreateRev   int64
	printValueOnly, stream, must bool
}

func (f *getFlags) register(fs *pflag.FlagSet) {
	fs.BoolVar(&f.prefix, "prefix", false, "get all keys that begin with <key>")
	fs.BoolVar(&f.fromKey, "from-key", false, "get all keys greater than or equal to <key>, in byte order")
	fs.Int64Var(&f.limit, "limit", 0, "maximum number of key-value pairs (0: no limit)")
	fs.StringVar(&f.order, "order", "", "sort order: ASCEND or DESCEND (default ASCEND)")
	fs.StringVar(&f.sortBy, "sort-by", "", "sort by KEY, VERSION, CREATE, MODIFY or VALUE (default KEY)")
	fs.Int64Var(&f.rev, "rev", 0, "read the state at this revision (0: the latest)")
	fs.StringVar(&f.consistency, "consistency", "l", "l: linearizable; s: serializable, which is faster but possibly stale")
	fs.BoolVar(&f.keysOnly, "keys-only", false, "get only the keys")
	fs.BoolVar(&f.countOnly, "count-only", false, "get only the number of keys")
	fs.BoolVar(&f.printValueOnly, "print-value-only", false, "print only the values (simple format)")
	fs.Int64Var(&f.minModRev, "min-mod-rev", 0, "only keys modified at this revision or later")
	fs.Int64Var(&f.maxModRev, "max-mod-rev", 0, "only keys last modified at this revision or earlier")
	fs.Int64Var(&f.minCreateRev, "min-create-rev", 0, "only keys created at this revision or later")
	fs.Int64Var(&f.maxCreateRev, "max-create-rev", 0, "only keys created at this revision or earlier")
	fs.BoolVar(&f.stream, "stream", false, "receive the response in several parts")
}

func (f *getFlags) op(args []string) (clientv3.Op, error) {
	key, opts, err := f.options(args)
	if err != nil {
		return clientv3.Op{}, err
	}
	return clientv3.OpGet(key, opts...), nil
}

func (f *getFlags) options(args []string) (key string, opts []clientv3.OpOption, err error) {
	switch {
	case len(args) == 0:
		return "", nil, exit.BadArgsf("get command needs one argument as key and an optional argument as range_end")
	case len(args) > 2:
		return "", nil, exit.BadArgsf("get takes a key and an optional range_end, got %d arguments", len(args))
	case f.keysOnly && f.countOnly:
		return "", nil, exit.BadArgsf("`--keys-only` and `--count-only` cannot be set at the same time, choose one")
	}
	key, opts, err = span(args, f.prefix, f.fromKey)
	if err != nil {
		return "", nil, err
	}
	serializable, err := cli.ParseConsistency(f.consistency)
	if err != nil {
		return "", nil, err
	}
	if serializable {
		opts = append(opts, clientv3.WithSerializable())
	}
	target, order, err := f.sort()
	if err != nil {
		return "", nil, err
	}
	opts = append(opts, clientv3.WithSort(target, order), clientv3.WithLimit(f.limit))
	if f.rev > 0 {
		opts = append(opts, clientv3.WithRev(f.rev))
	}
	if f.keysOnly {
		opts = append(opts, clientv3.WithKeysOnly())
	}
	if f.countOnly {
		opts = append(opts, clientv3.WithCountOnly())
	}
	if f.maxModRev > 0 && f.minModRev > f.maxModRev {
		return "", nil, exit.BadFeaturef("--min-mod-rev=%d is after --max-mod-rev=%d", f.minModRev, f.maxModRev)
	}
	if f.maxCreateRev > 0 && f.minCreateRev > f.maxCreateRev {
		return "", nil, exit.BadFeaturef("--min-create-rev=%d is after --max-create-rev=%d", f.minCreateRev, f.maxCreateRev)
	}
	for _, bound := range []struct {
		rev    int64
		option func(int64) clientv3.OpOption
	}{
		{f.minModRev, clientv3.WithMinModRev}, {f.maxModRev, clientv3.WithMaxModRev},
		{f.minCreateRev, clientv3.WithMinCreateRev}, {f.maxCreateRev, clientv3.WithMaxCreateRev},
	} {
		if bound.rev > 0 {
			opts = append(opts, bound.option(bound.rev))
		}
	}
	return key, opts, nil
}

var (
	sortOrders = map[string]clientv3.SortOrder{
		"": clientv3.SortNone, "ASCEND": clientv3.SortAscend, "DESCEND": clientv3.SortDescend,
	}
	sortTargets = map[string]clientv3.SortTarget{
		"": clientv3.SortByKey, "KEY": clientv3.SortByKey, "VERSION": clientv3.SortByVersion,
		"CREATE": clientv3.SortByCreateRevision, "MODIFY": clientv3.SortByModRevision, "VALUE": clientv3.SortByValue,
	}
)

func (f *getFlags) sort() (clientv3.SortTarget, clientv3.SortOrder, error) {
	order, ok := sortOrders[strings.ToUpper(f.order)]
	if !ok {
		return 0, 0, &exit.Failure{Code: exit.BadFeature, Err: fmt.Errorf("bad sort order %v", f.order), Hint: "--order must be ASCEND or DESCEND."}
	}
	target, ok := sortTargets[strings.ToUpper(f.sortBy)]
	if !ok {
		return 0, 0, &exit.Failure{Code: exit.BadFeature, Err: fmt.Errorf("bad sort target %v", f.sortBy), Hint: "--sort-by must be KEY, VERSION, CREATE, MODIFY or VALUE."}
	}
	return target, order, nil
}

// span returns the key and the options of the range that arguments and flags
// define.
func span(args []string, prefix, fromKey bool) (key string, opts []clientv3.OpOption, err error) {
	key = args[0]
	switch {
	case prefix && fromKey:
		return "", nil, exit.BadArgsf("`--prefix` and `--from-key` cannot be set at the same time, choose one")
	case len(args) > 1 && (prefix || fromKey):
		return "", nil, exit.BadArgsf("too many arguments, only accept one argument when `--prefix` or `--from-key` is set")
	case len(args) > 1:
		return key, []clientv3.OpOption{clientv3.WithRange(args[1])}, nil
	case (prefix || fromKey) && key == "":
		return "\x00", []clientv3.OpOption{clientv3.WithFromKey()}, nil // every key
	case prefix:
		return key, []clientv3.OpOption{clientv3.WithPrefix()}, nil
	case fromKey:
		return key, []clientv3.OpOption{clientv3.WithFromKey()}, nil
	}
	return key, nil, nil
}

// GetCommand returns the command get.
func GetCommand(a *cli.App) *cobra.Command {
	var flags getFlags
	var at history.RevisionFlag
	cmd := &cobra.Command{
		Use:   "get <key> [range_end]",
		Short: "Read a key, or a range of keys",
		Long: `Read a key, or the keys in the range [key, range_end). Keys and values are
printed on separate lines. It is not an error if there are none, unless
--must-exist is set.`,
		Example: `
{{program}} get greeting
{{program}} get config/ --prefix                    # all keys that begin with config/
{{program}} get a c                                 # all keys from a up to c, without c
{{program}} get "" --from-key --keys-only           # all keys
{{program}} get greeting --rev=41                   # the value at revision 41
{{program}} get config/ --prefix --count-only -w fields
{{program}} get config/ --prefix --sort-by=MODIFY --order=DESCEND --limit=5
{{program}} get greeting --print-value-only         # for scripts
{{program}} get greeting -w json`,
		SuggestFor:        []string{"ls", "read"},
		ValidArgsFunction: a.CompleteKey(0),
		RunE: func(cmd *cobra.Command, args []string) error {
			key, opts, err := flags.options(args)
			if err != nil {
				return err
			}
			return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
				if at.Text != "" {
					revision, err := at.Resolve(s.Getter(ctx))
					if err != nil {
						return err
					}
					opts = append(opts, clientv3.WithRev(revision))
				}
				ctx, cancel := context.WithTimeout(ctx, s.Timeout) // resolving --at has had its own timeout
				defer cancel()
				r, err := flags.get(ctx, s.Client, key, opts)
				if err != nil {
					return err
				}
				if flags.printValueOnly && a.WriteOut != printer.FormatSimple {
					return exit.BadArgsf("print-value-only is only for `--write-out=simple`")
				}
				out := GetOutput(r, flags.countOnly)
				out.ValueOnly = flags.printValueOnly
				if err := a.Print(cmd, out); err != nil {
					return err
				}
				if file, ok := cmd.OutOrStdout().(*os.File); ok && term.IsTerminal(int(file.Fd())) && r.GetCount() == 0 && !flags.must && len(opts) == keyOptions {
					fmt.Fprintln(cmd.ErrOrStderr(), noSuchKey(ctx, s.Client, key))
				}
				if flags.must && r.GetCount() == 0 {
					return &exit.Failure{Code: exit.NotFound, Err: fmt.Errorf("no such key: %q", key)}
				}
				return nil
			}, cli.NoDeadline, cli.Needs(rights.ForOps(clientv3.OpGet(key, opts...))...), cli.OnlyShows)
		},
	}
	flags.register(cmd.Flags())
	if a.Called != cli.Etcdctl {
		at.Register(cmd.Flags(), "at", "read an earlier state")
	}
	cmd.Flags().BoolVar(&flags.must, "must-exist", false, "exit with code 7 if there is no such key")
	cli.CompleteValues(cmd, "order", "ASCEND", "DESCEND")
	cli.CompleteValues(cmd, "sort-by", "KEY", "VERSION", "CREATE", "MODIFY", "VALUE")
	cli.CompleteValues(cmd, "consistency", "l", "s")
	return cmd
}

// keyOptions is the number of options of a request for one key: its order and its limit.
const keyOptions = 2

// noSuchKey returns the message for a missing key, and suggests --prefix if other keys begin with it.
func noSuchKey(ctx context.Context, c *clientv3.Client, key string) string {
	r, err := c.Get(ctx, key, clientv3.WithPrefix(), clientv3.WithCountOnly())
	if err != nil || r.Count == 0 {
		return fmt.Sprintf("There is no key %q.", key)
	}
	return fmt.Sprintf("There is no key %q, but %s with it: add --prefix.", key, printer.Plural(int(r.Count), "key begins", "keys begin"))
}

func (f *getFlags) get(ctx context.Context, c *clientv3.Client, key string, opts []clientv3.OpOption) (*pb.RangeResponse, error) {
	if !f.stream {
		r, err := c.Get(ctx, key, opts...)
		return (*pb.RangeResponse)(r), err
	}
	parts, err := c.GetStream(ctx, key, opts...)
	if err != nil {
		return nil, err
	}
	r, err := clientv3.GetStreamToGetResponse(parts)
	return (*pb.RangeResponse)(r), err
}
