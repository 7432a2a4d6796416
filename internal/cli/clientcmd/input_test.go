package clientcmd

import (
	"context"
	"io"
	"strings"
	"testing"
	"time"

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
