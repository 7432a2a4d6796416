//go:build process

package crash

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/system/datadir"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// fill writes until the server has ended, and returns what was acknowledged.
func fill(t *testing.T, c *clientv3.Client, size int, gone func() bool) map[string]int64 {
	t.Helper()
	random := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{}).Read(random) // it cannot be compressed
	value := string(random)
	acknowledged := map[string]int64{}
	n := 0
	wait.For(t, "the disk to fail", func() bool {
		for range 10 {
			key := fmt.Sprintf("key-%06d", n)
			n++
			attempt, cancel := context.WithTimeout(t.Context(), time.Second)
			r, err := c.Put(attempt, key, value)
			cancel()
			if err != nil {
				break // the server has ended, or the disk is slow
			}
			acknowledged[key] = r.Header.Revision
		}
		return gone()
	})
	return acknowledged
}

func checkAll(t *testing.T, c *clientv3.Client, acknowledged map[string]int64) {
	t.Helper()
	for key, revision := range acknowledged {
		r, err := c.Get(t.Context(), key)
		if err != nil {
			t.Fatal(err)
		}
		if len(r.Kvs) != 1 || r.Kvs[0].ModRevision != revision {
			t.Errorf("%s was acknowledged at revision %d; there is %d of it", key, revision, len(r.Kvs))
		}
	}
}

// startOnDisk runs a script of the shell on a disk of some size, which starts the server with "$@".
func startOnDisk(t *testing.T, size, script string, flags ...string) (*process, *clientv3.Client) {
	t.Helper()
	s := newSite(t)
	p := start(t, append([]string{"unshare", "-Urm", "sh", "-c", `
		disk=$1; shift
		mount -t tmpfs -o size=` + size + ` none "$disk" || { echo no mount; exit 99; }` + script,
		"sh", filepath.Dir(s.dir), kvorum}, s.flags(flags...)...)...)
	c := s.client(t)
	select {
	case <-p.Exited():
		t.Skipf("a file system of a limited size cannot be mounted here: %s", p.Log)
	case <-serving(t, c):
	}
	return p, c
}

// TestFullDisk_StopsServer fills a small disk. The server ends with the reason,
// and has every acknowledged write once there is space.
func TestFullDisk_StopsServer(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	p, c := startOnDisk(t, "24m", `
		"$@"; echo "ended with code $?"
		mount -o remount,size=256m none "$disk"
		exec "$@"`, "--snapshot-count=20", "--autopilot=false")
	acknowledged := fill(t, c, 100<<10, func() bool { return strings.Contains(p.Log.String(), "ended with code") })
	p.ready(t, c)
	text := p.Log.String()
	if !strings.Contains(text, "ended with code 1") || !strings.Contains(text, "no space left on device") || strings.Contains(text, "goroutine ") {
		t.Errorf("the server did not end with the reason and code 1:\n%s", text)
	}
	checkAll(t, c, acknowledged)
	t.Logf("%d writes of 100 KiB acknowledged on 24 MiB", len(acknowledged))
}

// TestFullDisk_RefusesWrites fills a small disk. Before it is full, writes are refused, and they are accepted again after
// keys were deleted.
func TestFullDisk_RefusesWrites(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	p, c := startOnDisk(t, "300m", `
		fallocate -l 180m "$disk/other"
		exec "$@"`)
	random, value := rand.NewChaCha8([32]byte{}), make([]byte, 200_000)
	put := func() error {
		select {
		case <-p.Exited():
			t.Fatalf("the server has ended:\n%s", p.Log)
		default:
		}
		_, _ = random.Read(value) // it cannot be compressed
		attempt, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		_, err := c.Put(attempt, fmt.Sprint("key", random.Uint64()), string(value))
		return err
	}
	wait.For(t, "writes to be refused", func() bool { return errors.Is(put(), rpctypes.ErrNoSpace) })
	r, err := c.Delete(t.Context(), "key", clientv3.WithPrefix())
	if err != nil {
		t.Fatalf("delete: %v\n%s", err, p.Log)
	}
	if _, err := c.Compact(t.Context(), r.Header.Revision); err != nil {
		t.Fatal(err)
	}
	defer func() {
		if t.Failed() {
			t.Logf("%s", p.Log)
		}
	}()
	wait.For(t, "writes to be accepted", func() bool { return put() == nil })
	t.Logf("%d writes of 200 kB accepted on 120 MiB", r.Deleted)
}

// TestFullDisk_LeavesNoHalfFile saves and restores on a small disk. Each command ends with the reason and a remedy, and
// the disk is as empty as before.
func TestFullDisk_LeavesNoHalfFile(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	from := newSite(t)
	p, c := from.start(t), from.client(t)
	p.ready(t, c)
	random := rand.NewChaCha8([32]byte{})
	for i := range 20 {
		value := make([]byte, 500_000)
		_, _ = random.Read(value) // it cannot be compressed
		if _, err := c.Put(t.Context(), fmt.Sprint("key", i), string(value)); err != nil {
			t.Fatal(err)
		}
	}
	file := filepath.Join(t.TempDir(), "backup.db")
	if p := start(t, kvorum, "--endpoints="+from.addr, "snapshot", "save", file); p.ExitCode(t) != 0 {
		t.Fatalf("save: %s", p.Log)
	}
	stopped := newSite(t)
	p.Pause(t)
	if err := os.CopyFS(stopped.dir, os.DirFS(from.dir)); err != nil {
		t.Fatal(err)
	}
	if err := p.Process.Signal(syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}

	disk := t.TempDir()
	for name, arguments := range map[string][]string{
		"save":    {"--endpoints=" + from.addr, "snapshot", "save", disk + "/new.db"},
		"backup":  {"--endpoints=" + from.addr, "backup", "now", disk},
		"restore": {"snapshot", "restore", file, "--data-dir=" + disk + "/data"},
		"recover": {"recover", stopped.dir, "--data-dir=" + disk + "/data"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := start(t, append([]string{"unshare", "-Urm", "sh", "-c", `
				disk=$1; shift
				mount -t tmpfs -o size=4m none "$disk" || { echo no mount; exit 99; }
				"$@"; echo "ended with code $?"
				echo "left: $(ls "$disk")."`, "sh", disk, kvorum}, arguments...)...)
			p.ExitCode(t)
			text := p.Log.String()
			if strings.Contains(text, "no mount") || strings.Contains(text, "unshare") {
				t.Skipf("a file system of a limited size cannot be mounted here: %s", text)
			}
			for _, want := range []string{"no space left on device", "Free space on it", "ended with code 1", "left: ."} {
				if !strings.Contains(text, want) {
					t.Errorf("no %q in the output:\n%s", want, text)
				}
			}
		})
	}
}

// serving returns a channel that is closed when the server answers or the test
// ends.
func serving(t *testing.T, c *clientv3.Client) <-chan struct{} {
	done := make(chan struct{})
	go func() {
		defer close(done)
		for t.Context().Err() == nil {
			if _, err := c.Get(t.Context(), "ready"); err == nil {
				return
			}
		}
	}()
	return done
}

// TestFailedSync_StopsServer makes the kernel fail one sync. The server must
// end: the data of the failed sync may be lost, and the next sync would
// succeed.
func TestFailedSync_StopsServer(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	if err := exec.Command("strace", "-f", "-o", os.DevNull, "true").Run(); err != nil {
		testenv.Missing(t, "strace cannot be run here: %v", err)
	}
	calls := []string{"fdatasync", "fsync", "pwrite64"}
	for _, call := range calls[:testenv.ByTier(1, 1, len(calls))] {
		t.Run(call, func(t *testing.T) {
			t.Parallel()
			s := newSite(t)
			when := 30 + rand.IntN(50)
			if call == "fsync" {
				when = 20 + rand.IntN(20) // by then it has started
			}
			p := start(t, append([]string{"strace", "-f", "-o", os.DevNull, "-e", "trace=" + call,
				"-e", fmt.Sprintf("inject=%s:error=EIO:when=%d", call, when), kvorum}, s.flags("--snapshot-count=5")...)...)
			c := s.client(t)
			acknowledged := fill(t, c, 1000, func() bool { return !p.Running() })
			if code := p.ExitCode(t); code != 1 {
				t.Errorf("exit code %d, want 1", code)
			}
			if line := oneLine(t, p.Log.String()); !strings.Contains(line, "input/output error") {
				t.Errorf("the reason is not logged: %s", line)
			}
			p = s.start(t)
			p.ready(t, c)
			checkAll(t, c, acknowledged)
			t.Logf("failure %d: %d writes acknowledged before", when, len(acknowledged))
		})
	}
}

// TestStart_RefusesForeignDirectory starts a server as a user without write
// permission.
func TestStart_RefusesForeignDirectory(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	if os.Getuid() != 0 {
		t.Skip("only root can become another user")
	}
	s := lived(t)
	for _, parent := range []string{filepath.Dir(s.dir), filepath.Dir(filepath.Dir(s.dir))} {
		if err := os.Chmod(parent, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	readable := filepath.Join(filepath.Dir(s.dir), "kvorum") // unlike root's cache
	run(t, "cp", kvorum, readable)
	before := contents(t, s.dir)
	p := start(t, append([]string{"setpriv", "--reuid=65534", "--regid=65534", "--clear-groups", readable}, s.flags()...)...)
	if code := p.ExitCode(t); code != 1 {
		t.Errorf("exit code %d:\n%s", code, p.Log)
	}
	if line := oneLine(t, p.Log.String()); !strings.Contains(line, s.dir) || !strings.Contains(line, "choose") {
		t.Errorf("does not name the directory and the remedy: %s", line)
	}
	for _, line := range difference(before, contents(t, s.dir)) {
		t.Errorf("the directory was changed: %s", line)
	}

	// A single start as root leaves some files of that user.
	for _, part := range []string{datadir.Identity, datadir.Table, datadir.Log} {
		run(t, "chown", "-R", "65534", s.dir)
		run(t, "find", filepath.Join(datadir.Find(s.dir), part), "-type", "f", "-exec", "chown", "0", "{}", "+")
		p := start(t, append([]string{"setpriv", "--reuid=65534", "--regid=65534", "--clear-groups", readable}, s.flags()...)...)
		code, out := p.ExitCode(t), p.Log.String()
		isExplained := strings.Contains(out, "belongs to the user root") && strings.Contains(out, "chown -R 65534 ")
		if code != 1 || !isExplained || strings.Contains(out, "rejoin") {
			t.Errorf("with a foreign %s, the exit code is %d: %s", part, code, out)
		}
	}
	s.whole(t)
}

// throw sends a prefix followed by random bytes.
func throw(t *testing.T, addr, begin string, rng *rand.Rand) {
	t.Helper()
	text := []byte(begin)
	for range rng.IntN(300) {
		text = append(text, byte(rng.Uint32()))
	}
	conn, err := net.DialTimeout("tcp", addr, timeout)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := conn.Write(text); err != nil && !errors.Is(err, syscall.ECONNRESET) && !errors.Is(err, syscall.EPIPE) {
		t.Error(err)
	}
}

// TestClientPort_SurvivesGarbage sends invalid input to the client port.
func TestClientPort_SurvivesGarbage(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	s := newSite(t)
	p := s.start(t)
	c := s.client(t)
	p.ready(t, c)
	rng := rand.New(rand.NewPCG(1, 1))
	for _, begin := range []string{"", "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", "GET /health HTTP/1.1\r\n", "POST /v3/kv/put HTTP/1.1\r\nHost: x\r\nContent-Length: 99999\r\n\r\n{", "\x16\x03\x01"} {
		for range 20 {
			throw(t, s.addr, begin, rng)
		}
	}
	for _, method := range []string{"/etcdserverpb.KV/NoSuchMethod", "/no.such.Service/Call", "//"} {
		var out rawMessage
		if err := c.ActiveConnection().Invoke(t.Context(), method, &rawMessage{0xff, 0xff}, &out, grpc.ForceCodec(rawCodec{})); err == nil {
			t.Errorf("%s was answered", method)
		}
	}
	for range 50 { // messages that are cut off
		text := make([]byte, rng.IntN(20))
		for i := range text {
			text[i] = byte(rng.Uint32())
		}
		var out rawMessage
		_ = c.ActiveConnection().Invoke(t.Context(), "/etcdserverpb.KV/Txn", (*rawMessage)(&text), &out, grpc.ForceCodec(rawCodec{})) // any response will do
	}
	if _, err := c.Put(t.Context(), "a", "b"); err != nil {
		t.Errorf("after garbage: %v\n%s", err, p.Log)
	}
	if !p.Running() {
		t.Errorf("the server has ended:\n%s", p.Log)
	}
}
