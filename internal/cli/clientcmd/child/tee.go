package child

import (
	"context"
	"errors"
	"io"
	"os"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/feature/services"
)

// tailBytes is how much of a command's output an error includes.
const tailBytes = 600

// A Tee passes on the output of commands, and keeps the end of each one's for its error. It is safe for concurrent use.
type Tee struct {
	guard        *Guard
	output, sink io.Writer
	logf         func(format string, args ...any)

	closed  context.Context
	cancel  context.CancelFunc
	copying sync.WaitGroup
}

// NewTee returns a Tee that writes to sink, which leads to output. Processes that outlive their command write to output instead.
// The caller must call Close before it closes the guard.
func NewTee(g *Guard, output, sink io.Writer, logf func(format string, args ...any)) *Tee {
	t := &Tee{guard: g, output: output, sink: sink, logf: logf}
	t.closed, t.cancel = context.WithCancel(context.Background())
	return t
}

// Close ends the copying.
func (t *Tee) Close() {
	t.cancel()
	t.copying.Wait()
}

// Open returns a pipe for one command. Once that has exited, the caller must call finish, which returns the end of what was written as
// one line. The pipe outlives the command, because a server that the command has started would die if it were closed.
func (t *Tee) Open() (pipe io.Writer, finish func() string, err error) {
	r, w, err := os.Pipe()
	if err != nil {
		return nil, nil, err
	}
	var end tail
	drained := make(chan struct{})
	t.copying.Go(func() {
		defer close(drained)
		defer r.Close()
		defer context.AfterFunc(t.closed, func() { r.Close() })()
		_, err := io.Copy(io.MultiWriter(&end, t.sink), r)
		if errors.Is(err, os.ErrDeadlineExceeded) {
			t.relay(r)
		}
	})
	return w, func() string {
		w.Close()
		select {
		case <-drained:
		case <-time.After(pipeTimeout):
			if _, isFile := t.output.(*os.File); isFile && r.SetReadDeadline(time.Now()) == nil {
				<-drained
			}
		}
		return end.String()
	}, nil
}

// relay leaves a pipe to a process that copies it to the output until its last writer exits, even if this program exits first.
func (t *Tee) relay(pipe *os.File) {
	err := t.guard.Run(context.Background(), Command{
		Args: []string{"sh", "-c", "exec 3<&0; cat <&3 &"}, Stdin: pipe, Stdout: t.output, Stderr: t.output,
	})
	if err != nil {
		t.logf("cannot forward the output of the processes that the command has left running: %v", err)
	}
}

// A tail keeps the last bytes that were written to it.
type tail struct {
	mu   sync.Mutex
	last []byte
}

func (t *tail) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.last = append(t.last, p...)
	t.last = t.last[max(0, len(t.last)-tailBytes):]
	return len(p), nil
}

func (t *tail) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return services.Line(string(t.last))
}
