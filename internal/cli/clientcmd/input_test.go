package clientcmd

import (
	"context"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli/exit"
)

// Commands that read their input can be interrupted, also while their input has no end.
func TestInput_EndsWithAnInterrupt(t *testing.T) {
	for line, called := range map[string]string{
		"put key": "kvorum", "mk /key": "kvorum", "txn": "kvorum", "apply /folder/": "kvorum", "get key --user=root": "kvorum",
		"user add ann --interactive=false": "kvorum", "put other": Etcdctl,
	} {
		ctx, interrupt := context.WithCancel(t.Context())
		in, typing := io.Pipe()
		root := New(called)
		root.SetArgs(append(strings.Fields(line), "--endpoints=127.0.0.1:1"))
		root.SetIn(&begun{Reader: in, interrupt: interrupt})
		root.SetOut(io.Discard)
		root.SetErr(io.Discard)
		ended := make(chan int, 1)
		go func() { ended <- Run(ctx, root) }()
		want := int(exit.Interrupted)
		if called == Etcdctl {
			want = int(exit.Signal)
		}
		select {
		case code := <-ended:
			if code != want {
				t.Errorf("%s %s ends with %d, want %d", called, line, code, want)
			}
		case <-time.After(timeout):
			t.Errorf("%s %s does not end", called, line)
		}
		interrupt()
		typing.Close()
	}
}

// begun interrupts a command when it begins to read.
type begun struct {
	io.Reader
	interrupt context.CancelFunc
}

func (b *begun) Read(p []byte) (int, error) {
	b.interrupt()
	return b.Reader.Read(p)
}

// endless repeats a text, and counts what has been read.
type endless struct {
	text string
	read atomic.Int64
}

func (e *endless) Read(p []byte) (int, error) {
	at := int(e.read.Add(int64(len(p)))) - len(p)
	for i := range p {
		p[i] = e.text[(at+i)%len(e.text)]
	}
	return len(p), nil
}

func TestInput_IsRefusedAtItsLimit(t *testing.T) {
	for _, tt := range []struct {
		root             *cobra.Command
		line, text, want string
	}{
		{New("kvorum"), "put key", "x", "larger than 2097152 bytes"},
		{New(Etcdctl), "put key --max-request-bytes=3000000", "x", "larger than 3000000 bytes"},
		{New("kvorum"), "mk /key", "x", "larger than"},
		{NewV2(), "set /key", "x", "larger than"},
		{New("kvorum"), "txn", "x", "larger than"},
		{New("kvorum"), "txn", "c(\"\")=\"0\"\n", "split the transaction"},
		{New("kvorum"), "get key --user=root", "x", "longer than"},
		{New("kvorum"), "user add ann --interactive=false", "x", "longer than"},
	} {
		var stderr strings.Builder
		input := &endless{text: tt.text}
		tt.root.SetArgs(append(strings.Fields(tt.line), "--endpoints=127.0.0.1:1"))
		tt.root.SetIn(input)
		tt.root.SetErr(&stderr)
		if code := Run(t.Context(), tt.root); code == 0 || !strings.Contains(stderr.String(), tt.want) || input.read.Load() > 16<<20 {
			t.Errorf("%s ends with %d after %d bytes: %s", tt.line, code, input.read.Load(), &stderr)
		}
	}
}
