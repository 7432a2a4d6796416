package kv

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"unicode/utf8"

	"github.com/cockroachdb/datadriven"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
)

func TestTxn_Grammar(t *testing.T) {
	datadriven.RunTest(t, "testdata/grammar/txn", func(t *testing.T, d *datadriven.TestData) string {
		var out strings.Builder
		for line := range strings.Lines(d.Input) {
			line = strings.TrimSpace(line)
			switch d.Cmd {
			case "words":
				words, err := splitWords(line)
				if err != nil {
					fmt.Fprintln(&out, "error:", err)
					continue
				}
				fmt.Fprintf(&out, "%q\n", words)
			case "compare":
				cmp, err := parseCompare(new(cli.App), line)
				if err != nil {
					fmt.Fprintln(&out, "error:", err)
					continue
				}
				fmt.Fprintln(&out, showCompare(cmp))
			case "request":
				op, err := parseRequest(new(cli.App), line)
				if err != nil {
					fmt.Fprintln(&out, "error:", err)
					continue
				}
				fmt.Fprintln(&out, showOp(op))
			default:
				d.Fatalf(t, "unknown command %s", d.Cmd)
			}
		}
		return out.String()
	})
}

func showCompare(cmp clientv3.Cmp) string {
	c := cmp.GetCompare()
	value := fmt.Sprint(c.GetVersion() + c.GetCreateRevision() + c.GetModRevision() + c.GetLease())
	if c.GetTarget() == pb.Compare_VALUE {
		value = fmt.Sprintf("%q", c.GetValue())
	}
	return fmt.Sprintf("%s of %q %s %s", c.GetTarget(), c.GetKey(), c.GetResult(), value)
}

func showOp(op clientv3.Op) string {
	kind := "get"
	if op.IsPut() {
		kind = "put"
	} else if op.IsDelete() {
		kind = "del"
	}
	return fmt.Sprintf("%s %q..%q value %q rev %d", kind, op.KeyBytes(), op.RangeBytes(), op.ValueBytes(), op.Rev())
}

func TestReadTxn(t *testing.T) {
	const text = "ver(\"a\") = \"1\"\n\nput a 1\nget a\n\ndel a\n\n"
	// The last line may have no line end.
	for _, ends := range []string{text, strings.TrimSuffix(text, "\n"), strings.TrimSuffix(text, "\n") + "  "} {
		txn, err := readTxn(new(cli.App), strings.NewReader(ends), false, func(string) {})
		if err != nil {
			t.Fatal(err)
		}
		if len(txn.compares) != 1 || len(txn.success) != 2 || len(txn.failure) != 1 {
			t.Errorf("%q: %d comparisons, %d and %d requests", ends, len(txn.compares), len(txn.success), len(txn.failure))
		}
	}
	// What is cut off within the first two blocks, or within a line, is never accepted. Nothing is on a terminal.
	blocks := strings.Index(text, "del")
	for end := range len(text) {
		for _, interactive := range []bool{false, true} {
			_, err := readTxn(new(cli.App), strings.NewReader(text[:end]), interactive, func(string) {})
			if whole := !interactive && end >= blocks && text[end-1] == '\n'; (err == nil) != whole {
				t.Errorf("the first %d bytes, interactive %t: %v", end, interactive, err)
			}
		}
	}
}

// The input of "docker exec -i" or ssh is a pipe, although a user types it.
func TestTxn_PromptsAfterAnEmptyFirstLineFromAPipe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		input, keyboard := io.Pipe()
		defer keyboard.Close()
		var prompts strings.Builder
		cmd := TxnCommand(new(cli.App))
		cmd.SetArgs([]string{"--interactive"})
		cmd.SetIn(input)
		cmd.SetOut(&prompts)
		cmd.SetErr(io.Discard)
		go cmd.ExecuteContext(t.Context())

		fmt.Fprintln(keyboard)
		synctest.Wait()
		if want := "compares:\nsuccess requests (get, put, del):\n"; prompts.String() != want {
			t.Errorf("prompts %q, want %q", prompts.String(), want)
		}
	})
}

// FuzzReadTxn checks that the parser returns only transactions that clientv3
// accepts: it panics on invalid operators.
func FuzzReadTxn(f *testing.F) {
	f.Add("mod(\"a\") > \"0\"\n\nput a \"b c\" --prev-kv\n\nget 'a' --prefix\n\n")
	f.Add("lease(\"\\x00\") != \"694d81417acd4754\"\n\ndel a b\n\nput -- -1 -2\n\n")
	f.Add("val(\"k\")=\"\"\n\n\n\n")
	f.Fuzz(func(t *testing.T, text string) {
		txn, err := readTxn(new(cli.App), strings.NewReader(text), false, func(string) {})
		if err != nil {
			if !exit.IsFailure(err) {
				t.Errorf("%q: an error without an exit code: %v", text, err)
			}
			return
		}
		for _, op := range append(txn.success, txn.failure...) {
			if !op.IsGet() && !op.IsPut() && !op.IsDelete() {
				t.Errorf("%q: an operation of no kind", text)
			}
		}
	})
}

// FuzzSplitWords checks that quoted words are returned unchanged.
func FuzzSplitWords(f *testing.F) {
	f.Add("a", "b c")
	f.Add("\"", "\n\x00")
	f.Fuzz(func(t *testing.T, a, b string) {
		if !utf8.ValidString(a) || !utf8.ValidString(b) {
			return
		}
		words, err := splitWords(fmt.Sprintf("put %q %q", a, b))
		if err != nil || len(words) != 3 || words[1] != a || words[2] != b {
			t.Errorf("%q %q became %q, %v", a, b, words, err)
		}
	})
}
