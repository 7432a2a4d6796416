package kv

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/cli/tty"
	"github.com/kvorum/kvorum/internal/protocol/lists"
	"github.com/kvorum/kvorum/internal/system/textfile"
)

// TxnCommand returns the command txn.
func TxnCommand(a *cli.App) *cobra.Command {
	var interactive bool
	cmd := &cobra.Command{
		Use:   "txn",
		Short: "Execute requests atomically, depending on comparisons",
		Long: `Read three blocks from standard input, each terminated by an empty line:
comparisons, the requests to execute if all comparisons are true, and the
requests to execute otherwise. The requests are executed atomically.

A comparison is  TARGET("key") OPERATOR "value":
  TARGET    ver, create, mod, val or lease
  OPERATOR  =, !=, < or >
The version, revisions and lease of a key that does not exist are 0.

A request is a put, get or del with the flags of that command. Words in double
quotes are Go strings ("\n" is a newline), words in single quotes are literal.`,
		Example: `
{{program}} txn -i                 # with prompts

{{program}} txn <<'END'            # create the key "lock" if it does not exist
create("lock") = "0"

put lock me

get lock

END`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) != 0 {
				return exit.BadArgsf("txn command does not accept argument")
			}
			prompt := func(text string) {
				if interactive {
					fmt.Fprintln(cmd.OutOrStdout(), text)
				}
			}
			// An escape such as \x00 has four characters for one byte.
			input := tty.Limited(cmd, 4*a.RequestBytesMax(cmd), "Split the transaction, or raise --max-request-bytes of the members and of txn.")
			txn, err := tty.UntilInterrupted(cmd, func() (txnText, error) {
				return readTxn(a, input, interactive || a.Called == cli.Etcdctl, prompt)
			})
			if err != nil {
				return err
			}
			return uncertain(a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
				r, err := txn.commit(ctx, s, a.Called != cli.Etcdctl)
				if err != nil {
					return err
				}
				return a.Print(cmd, txnOutput((*pb.TxnResponse)(r)))
			}, cli.Needs(txn.needs()...)))
		},
	}
	cmd.Flags().BoolVarP(&interactive, "interactive", "i", false, "prompt for the blocks")
	return cmd
}

// txnText is a parsed transaction.
type txnText struct {
	compares         []clientv3.Cmp
	success, failure []clientv3.Op
}

// commit executes the transaction. As in etcd, one that has only comparisons is serializable, so a member that is cut off
// would judge stale data. If current is set, commit adds a linearizable read to it, and hides the response of that.
func (t txnText) commit(ctx context.Context, kv clientv3.KV, current bool) (*clientv3.TxnResponse, error) {
	txn := kv.Txn(ctx).If(t.compares...)
	if !current || len(t.compares) == 0 || len(t.success)+len(t.failure) > 0 {
		return txn.Then(t.success...).Else(t.failure...).Commit()
	}
	r, err := txn.Else(clientv3.OpGet(string(t.compares[0].KeyBytes()), clientv3.WithCountOnly())).Commit()
	if err == nil {
		r.Responses = nil
	}
	return r, err
}

// needs returns the permissions for the transaction. The server checks those of both branches.
func (t txnText) needs() []rights.Need {
	needs := rights.ForOps(slices.Concat(t.success, t.failure)...)
	for _, compare := range t.compares {
		needs = append(needs, rights.Read(rights.Key(string(compare.KeyBytes()))))
	}
	return needs
}

// readTxn reads a transaction. The end of the input may terminate the last block, because editors can drop a final
// empty line. strict rejects that, as etcdctl does: on a terminal, users press Ctrl-D to cancel.
func readTxn(a *cli.App, r io.Reader, strict bool, prompt func(string)) (txnText, error) {
	var txn txnText
	lines := bufio.NewReader(r)
	prompt("compares:")
	// The decoder waits for three bytes, but a user who has typed an empty line waits for the next prompt.
	if first, _ := lines.Peek(1); string(first) != "\n" && string(first) != "\r" {
		lines = bufio.NewReader(textfile.NewReader(lines))
	}
	err := readBlock(lines, "compares", false, func(line string) error {
		cmp, err := parseCompare(a, line)
		txn.compares = append(txn.compares, cmp)
		return err
	})
	for _, block := range []struct {
		name string
		ops  *[]clientv3.Op
		last bool
	}{{"success requests", &txn.success, false}, {"failure requests", &txn.failure, !strict}} {
		if err != nil {
			return txnText{}, err
		}
		prompt(block.name + " (get, put, del):")
		err = readBlock(lines, block.name, block.last, func(line string) error {
			op, err := parseRequest(a, line)
			*block.ops = append(*block.ops, op)
			return err
		})
	}
	if err != nil {
		return txnText{}, err
	}
	return txn, nil
}

// readBlock calls each for the lines before the next empty one. The end of the input terminates only the last block, and
// only after a whole line: a request that was cut off may mean something else.
func readBlock(r *bufio.Reader, name string, last bool, each func(string) error) error {
	for range lists.ElementsMax {
		line, err := r.ReadString('\n')
		if exit.IsFailure(err) {
			return err
		}
		if last && errors.Is(err, io.EOF) && strings.TrimSpace(line) == "" {
			return nil
		}
		if err != nil {
			f := &exit.Failure{Code: exit.InvalidInput, Err: err}
			if errors.Is(err, io.EOF) {
				f.Hint = fmt.Sprintf("The input ends in the %s: terminate each of the three blocks with an empty line.", name)
			}
			return f
		}
		line = strings.TrimSpace(line)
		if line == "" {
			return nil
		}
		if err := each(line); err != nil {
			return exit.InvalidInputf("%w", err)
		}
	}
	return exit.InvalidInputf("the %s have %d lines or more: split the transaction", name, lists.ElementsMax)
}

// parseCompare parses a line such as: mod("key") > "0"
func parseCompare(a *cli.App, line string) (clientv3.Cmp, error) {
	malformed := func(why string) (clientv3.Cmp, error) {
		return clientv3.Cmp{}, fmt.Errorf("malformed comparison: %s (%s)", line, why)
	}
	target, rest, ok := strings.Cut(line, "(")
	if !ok {
		return malformed(`expected TARGET("key")`)
	}
	key, rest, err := cutQuoted(rest)
	if err != nil {
		return malformed("the key must be in double quotes")
	}
	rest, ok = strings.CutPrefix(strings.TrimSpace(rest), ")")
	if !ok {
		return malformed("expected ) after the key")
	}
	rest = strings.TrimSpace(rest)
	operator := rest[:len(rest)-len(strings.TrimLeft(rest, "=!<>"))]
	switch operator {
	case "=", "!=", "<", ">":
	default:
		return malformed("the operator must be =, !=, < or >")
	}
	value, rest, err := cutQuoted(strings.TrimSpace(rest[len(operator):]))
	if err != nil || strings.TrimSpace(rest) != "" {
		return malformed("expected one value in double quotes after the operator")
	}

	number := func(target clientv3.Cmp, n int64, err error) (clientv3.Cmp, error) {
		if err != nil {
			return malformed(fmt.Sprintf("%q is not a number", value))
		}
		return clientv3.Compare(target, operator, n), nil
	}
	n, err := strconv.ParseInt(value, 10, 64)
	switch strings.TrimSpace(target) {
	case "ver", "version":
		return number(clientv3.Version(key), n, err)
	case "c", "create":
		return number(clientv3.CreateRevision(key), n, err)
	case "m", "mod":
		return number(clientv3.ModRevision(key), n, err)
	case "lease":
		id, err := a.ParseLeaseID(value)
		return number(clientv3.LeaseValue(key), int64(id), err)
	case "val", "value":
		return clientv3.Compare(clientv3.Value(key), operator, value), nil
	}
	return malformed("unknown target " + target)
}

func cutQuoted(s string) (value, rest string, err error) {
	if !strings.HasPrefix(s, `"`) {
		return "", "", strconv.ErrSyntax
	}
	quoted, err := strconv.QuotedPrefix(s)
	if err != nil {
		return "", "", err
	}
	value, err = strconv.Unquote(quoted)
	return value, s[len(quoted):], err
}

// parseRequest parses a line such as: put key "some value" --lease=123
func parseRequest(a *cli.App, line string) (clientv3.Op, error) {
	wrong := func(err error) (clientv3.Op, error) {
		return clientv3.Op{}, fmt.Errorf("invalid txn request: %s (%w)", line, err)
	}
	words, err := splitWords(line)
	if err != nil {
		return wrong(err)
	}
	if len(words) < 2 {
		return wrong(errors.New("expected put, get or del, and a key"))
	}

	fs := pflag.NewFlagSet(words[0], pflag.ContinueOnError)
	fs.SetOutput(io.Discard)
	var make func(args []string) (clientv3.Op, error)
	switch words[0] {
	case "put":
		var flags putFlags
		flags.register(fs)
		make = func(args []string) (clientv3.Op, error) {
			return flags.op(a, args, func() (string, error) { return "", errors.New("the value is missing") })
		}
	case "get":
		var flags getFlags
		flags.register(fs)
		make = flags.op
	case "del":
		var flags delFlags
		flags.register(a, fs)
		make = func(args []string) (clientv3.Op, error) { return flags.op(a, args) }
	default:
		return wrong(fmt.Errorf("%q is not put, get or del", words[0]))
	}
	if err := fs.Parse(words[1:]); err != nil {
		return wrong(err)
	}
	op, err := make(fs.Args())
	if err != nil {
		return wrong(err)
	}
	return op, nil
}

// splitWords splits a line at white space. A word that begins with a double
// quote is a Go string, one that begins with a single quote is literal. A quote
// within a word has no special meaning.
func splitWords(line string) ([]string, error) {
	var words []string
	for {
		line = strings.TrimLeft(line, " \t\r\n\v\f")
		if line == "" {
			return words, nil
		}
		switch line[0] {
		case '"':
			value, rest, err := cutQuoted(line)
			if err != nil {
				return nil, fmt.Errorf("bad double-quoted string at %s", line)
			}
			words, line = append(words, value), rest
		case '\'':
			end := strings.IndexByte(line[1:], '\'')
			if end < 0 {
				return nil, fmt.Errorf("the single quote is not closed at %s", line)
			}
			words, line = append(words, line[1:1+end]), line[2+end:]
		default:
			end := strings.IndexAny(line, " \t\r\n\v\f")
			if end < 0 {
				end = len(line)
			}
			words, line = append(words, line[:end]), line[end:]
		}
	}
}
