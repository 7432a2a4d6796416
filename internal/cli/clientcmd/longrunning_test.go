//go:build process

package clientcmd

import (
	"bufio"
	"context"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/process"
)

// A runningCommand runs in a goroutine until it ends or is interrupted.
type runningCommand struct {
	t         *testing.T
	in        *io.PipeWriter
	lines     chan string
	interrupt context.CancelFunc
	code      chan int
}

func start(t *testing.T, server *process.Server, called string, args ...string) *runningCommand {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	in, input := io.Pipe()
	printed, out := io.Pipe()
	root := New(called)
	root.SetArgs(append([]string{"--endpoints=" + server.ClientAddr}, args...))
	root.SetIn(in)
	root.SetOut(out)
	root.SetErr(out)
	s := &runningCommand{t: t, in: input, lines: make(chan string, 1000), interrupt: cancel, code: make(chan int, 1)}
	go func() {
		for scan := bufio.NewScanner(printed); scan.Scan(); {
			s.lines <- scan.Text()
		}
	}()
	go func() {
		code := Run(ctx, root)
		out.Close()
		s.code <- code
	}()
	return s
}

// prints waits for lines that match the patterns, one after the other.
func (s *runningCommand) prints(patterns ...string) {
	s.t.Helper()
	deadline := time.After(timeout)
	for _, pattern := range patterns {
		select {
		case line := <-s.lines:
			if !regexp.MustCompile(pattern).MatchString(line) {
				s.t.Fatalf("printed %q, want %s", line, pattern)
			}
		case <-deadline:
			s.t.Fatalf("printed nothing, want %s", pattern)
		}
	}
}

func (s *runningCommand) types(line string) {
	s.t.Helper()
	if _, err := io.WriteString(s.in, line+"\n"); err != nil {
		s.t.Fatal(err)
	}
}

func (s *runningCommand) ends(code int) {
	s.t.Helper()
	select {
	case got := <-s.code:
		if got != code {
			s.t.Errorf("ended with %d, want %d", got, code)
		}
	case <-time.After(timeout):
		s.t.Fatal("does not end")
	}
}

func TestWatch_Interactive(t *testing.T) {
	server := process.Start(t, process.Options{})
	put := func(key, value string) {
		start(t, server, Etcdctl, "put", key, value).ends(0)
	}
	w := start(t, server, Etcdctl, "watch", "-i")
	w.types("")
	w.prints(`^Invalid command:  \(watch and progress supported\)$`)
	w.types("bogus")
	w.prints(`^Invalid command bogus \(only support watch\)$`)
	w.types("watch")
	w.prints(`^Invalid command watch \(command type or key is not provided\)$`)
	w.types("watch a b --prefix")
	w.prints("^Invalid command watch a b --prefix \\(`range_end` and `--prefix` are mutually exclusive\\)$")
	w.types("watch foo --prev-kv")
	w.types("progress")
	w.prints(`^progress notify: 1$`)
	w.types(`watch "a b" -- sh -c "echo $ETCD_WATCH_KEY"`)
	w.types("progress")
	w.prints(`^progress notify: 1$`, `^progress notify: 1$`)
	put("foo", "1")
	w.prints("^PUT$", "^foo$", "^1$")
	put("foo", "2")
	w.prints("^PUT$", "^foo$", "^1$", "^foo$", "^2$")
	put("a b", "3")
	w.prints("^PUT$", "^a b$", "^3$", `^"a b"$`)
	w.types("watch b --rev=1 -- false")
	put("b", "4")
	w.prints("^PUT$", "^b$", "^4$", `^command \["false"\] error \(exit status 1\)$`)
	w.ends(1)

	short := start(t, server, Etcdctl, "watch", "-i")
	short.in.Close()
	short.prints("^Error: error reading watch request line: EOF$")
	short.ends(3)
	wrong := start(t, server, Etcdctl, "watch", "-i")
	wrong.types("watch foo --nope")
	wrong.prints("^Error: unknown flag: --nope$")
	wrong.ends(128)
}

func TestWatch_ExitCodeAfterInterrupt(t *testing.T) {
	server := process.Start(t, process.Options{})
	start(t, server, Etcdctl, "put", "foo", "1").ends(0)
	for called, code := range map[string]int{Etcdctl: 130, "kvorum": 5} {
		w := start(t, server, called, "watch", "foo", "--rev=1")
		w.prints("^PUT$", "^foo$", "^1$")
		w.interrupt()
		w.ends(code)
	}
}

func TestLock_PassesToNextWaiter(t *testing.T) {
	server := process.Start(t, process.Options{})
	first := start(t, server, "kvorum", "lock", "m")
	first.prints("^m/[0-9a-f]+$", "^$")
	second := start(t, server, "kvorum", "lock", "m", "-w", "json")
	interrupted := start(t, server, Etcdctl, "lock", "m")
	queue := start(t, server, "kvorum", "watch", "--prefix", "m/", "--rev=1")
	for range 3 {
		queue.prints("^PUT$", "^m/[0-9a-f]+$", "^$")
	}
	interrupted.interrupt()
	interrupted.prints("^Error: context canceled$")
	interrupted.ends(1)
	queue.prints("^DELETE$", "^m/[0-9a-f]+$", "^$")
	select {
	case line := <-second.lines:
		t.Fatalf("two hold the lock: %s", line)
	default:
	}
	first.interrupt()
	first.ends(0)
	// The other waiter may have joined the queue before it.
	second.prints(`^{"header":{.*},"kvs":\[{"key":".*","create_revision":[34],"mod_revision":[34],"version":1,"lease":[0-9]+}\],"count":1}$`)
	second.interrupt()
	second.ends(0)
	queue.interrupt()
	queue.ends(5)
}

// A command must not go on as if it were alone when others can get its lock.
func TestLock_LostWhileCommandRuns(t *testing.T) {
	testenv.Full(t)
	server := process.Start(t, process.Options{})
	locked := func(called, name, script string) *runningCommand {
		c := start(t, server, called, "lock", name, "--ttl=2", "--", "sh", "-c", script)
		c.in.Close()
		c.prints("^runs$")
		return c
	}
	finish := filepath.Join(t.TempDir(), "finish")
	unaware := locked(Etcdctl, "m/1", "echo runs; while [ ! -e '"+finish+"' ]; do sleep 0.1; done; echo done")
	aware := locked("kvorum", "m/2", "trap 'echo cleans up; exit' TERM; (echo runs; exec sleep 600) & wait")
	start(t, server, "kvorum", "del", "--prefix", "m/").ends(0)
	aware.prints("^cleans up$", "^Error: the lock was lost, because its key or lease was deleted")
	aware.ends(1)
	if err := os.WriteFile(finish, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	unaware.prints("^done$") // as with etcd
	unaware.ends(0)

	stubborn := locked("kvorum", "m/3", "trap '' TERM; echo runs; while :; do sleep 0.1; done")
	server.Kill()
	stubborn.prints("^Error: the lock was lost, because its session expired")
	stubborn.ends(1)
}

func TestElect_ListenPrintsEachLeader(t *testing.T) {
	server := process.Start(t, process.Options{})
	listener := start(t, server, "kvorum", "elect", "-l", "e")
	first := start(t, server, "kvorum", "elect", "e", "one")
	first.prints("^e/[0-9a-f]+$", "^one$")
	listener.prints("^e/[0-9a-f]+$", "^one$")
	second := start(t, server, "kvorum", "elect", "e", "two", "-w", "fields")
	first.interrupt()
	first.ends(0)
	second.prints("^\"ClusterID\"", "^\"MemberID\"", "^\"Revision\"", "^\"RaftTerm\"", "^\"Key\" : \"e/[0-9a-f]+\"$")
	listener.prints("^e/[0-9a-f]+$", "^two$")
	listener.interrupt()
	listener.ends(0)
	second.interrupt()
	second.ends(0)
}
