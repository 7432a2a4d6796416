package kvorum_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum"
	"github.com/kvorum/kvorum/internal/testenv/leak"
)

func TestMain(m *testing.M) { leak.Main(m) }

// testTimeout limits each wait. It is generous because the machine may be busy.
const testTimeout = 2 * time.Minute

func start(t *testing.T, c kvorum.Config) *kvorum.Server {
	t.Helper()
	s, err := kvorum.Start(context.Background(), c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	return s
}

func put(t *testing.T, c *clientv3.Client, key, value string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	if _, err := c.Put(ctx, key, value); err != nil {
		t.Fatalf("put %s: %v", key, err)
	}
}

func get(t *testing.T, c *clientv3.Client, key string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	r, err := c.Get(ctx, key)
	if err != nil || len(r.Kvs) != 1 {
		t.Fatalf("get %s: %v, %v", key, r, err)
	}
	return string(r.Kvs[0].Value)
}

// temporaryDirs makes a new directory for temporary files and returns a function that
// lists them.
func temporaryDirs(t *testing.T) func() []string {
	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)
	return func() []string {
		found, err := filepath.Glob(filepath.Join(dir, "*"))
		if err != nil {
			t.Fatal(err)
		}
		return found
	}
}

func TestStart_RequiresOnePlaceForTheData(t *testing.T) {
	dir := t.TempDir()
	for _, c := range []kvorum.Config{
		{}, {Flags: []string{"--data-dir="}}, {DataDir: dir, Temporary: true}, {Flags: []string{"--data-dir=" + dir}, Temporary: true},
	} {
		if s, err := kvorum.Start(t.Context(), c); err == nil {
			t.Errorf("%+v has started a server: %v", c, s.Close())
		} else if !strings.Contains(err.Error(), "Temporary") {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func TestStart_TemporaryLeavesNothing(t *testing.T) {
	temporary := temporaryDirs(t)
	s := start(t, kvorum.Config{Temporary: true})
	put(t, s.Client(), "a", "1")
	if n := len(temporary()); n != 1 {
		t.Errorf("%d temporary directories", n)
	}

	outside, err := clientv3.NewFromURLs(s.ClientURLs())
	if err != nil {
		t.Fatal(err)
	}
	defer outside.Close()
	if got := get(t, outside, "a"); got != "1" {
		t.Errorf("a client at %v reads %q", s.ClientURLs(), got)
	}

	if err := s.Close(); err != nil {
		t.Error(err)
	}
	if left := temporary(); len(left) > 0 {
		t.Errorf("left behind: %v", left)
	}
}

// Servers in one process share nothing.
func TestStart_SeveralServers(t *testing.T) {
	const servers = 5
	var g sync.WaitGroup
	for i := range servers {
		s := start(t, kvorum.Config{Temporary: true})
		g.Go(func() {
			value := fmt.Sprint(i)
			if _, err := s.Client().Put(t.Context(), "a", value); err != nil {
				t.Error(err)
				return
			}
			if r, err := s.Client().Get(t.Context(), "a"); err != nil || string(r.Kvs[0].Value) != value {
				t.Errorf("server %d has %v (%v)", i, r, err)
			}
		})
	}
	g.Wait()
}

// The data and the member survive a restart with other ports, and other members can
// join then.
func TestStart_KeepsData(t *testing.T) {
	c := kvorum.Config{Name: "a", DataDir: filepath.Join(t.TempDir(), "data")}
	s := start(t, c)
	put(t, s.Client(), "a", "1")
	former := s.PeerURLs()
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	taken, err := net.Listen("tcp", strings.TrimPrefix(former[0], "http://"))
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()

	s = start(t, c)
	if got := get(t, s.Client(), "a"); got != "1" {
		t.Errorf("after a restart a is %q", got)
	}
	joined := start(t, kvorum.Config{Temporary: true, Name: "b", Join: s.PeerURLs()})
	<-joined.Ready()
	if got := get(t, joined.Client(), "a"); got != "1" {
		t.Errorf("on the new member a is %q", got)
	}
}

func TestStart_FilesArePrivate(t *testing.T) {
	defer syscall.Umask(syscall.Umask(0))
	dir := t.TempDir()
	data, log := filepath.Join(dir, "data"), filepath.Join(dir, "log")
	for _, name := range []string{data, log} {
		if err := os.Mkdir(name, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	s := start(t, kvorum.Config{DataDir: data, Flags: []string{"--wal-dir=" + log}})
	put(t, s.Client(), "a", "1")
	files := 0
	err := filepath.WalkDir(dir, func(name string, entry fs.DirEntry, err error) error {
		if err != nil || name == dir || name == data || name == log {
			return err
		}
		info, err := entry.Info()
		if err == nil && info.Mode().Perm()&0o077 != 0 {
			t.Errorf("%s: %v", name, info.Mode())
		}
		files++
		return err
	})
	if err != nil || files == 0 {
		t.Errorf("%d files: %v", files, err)
	}
}

// Client needs no certificate, although the ports accept clients with one only.
func TestClient_ReachesServerWithTLS(t *testing.T) {
	s := start(t, kvorum.Config{
		Temporary:        true,
		ListenClientURLs: []string{"https://127.0.0.1:0"},
		ListenPeerURLs:   []string{"https://127.0.0.1:0"},
		Flags:            []string{"--auto-tls", "--client-cert-allowed-cn=operator", "--peer-auto-tls"},
	})
	put(t, s.Client(), "a", "1")
	if r, err := s.Client().Status(t.Context(), s.ClientURLs()[0]); err != nil || r.Leader == 0 {
		t.Errorf("status: %v, %v", r, err)
	}
	if u := s.ClientURLs()[0]; !strings.HasPrefix(u, "https://") || strings.HasSuffix(u, ":0") {
		t.Errorf("clients receive %s", u)
	}
}

// A start that fails returns the reason, and leaves no file, port or goroutine.
func TestStart_Fails(t *testing.T) {
	temporary := temporaryDirs(t)
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	busy := start(t, kvorum.Config{DataDir: t.TempDir()})
	<-busy.Ready() // its name is known then
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		name string
		c    kvorum.Config
		want string
	}{
		{"unknown flag", kvorum.Config{Temporary: true, Flags: []string{"--quota-backend-byte=1"}}, "did you mean quota-backend-bytes"},
		{"port in use", kvorum.Config{Temporary: true, ListenPeerURLs: []string{"http://" + taken.Addr().String()}}, "in use"},
		{"no directory", kvorum.Config{DataDir: file}, "data directory"},
		{"name taken", kvorum.Config{Temporary: true, Name: "default", Join: busy.PeerURLs()}, "the name default belongs to member"},
		{"wrong cluster", kvorum.Config{Temporary: true, Flags: []string{"--initial-cluster=other=http://127.0.0.1:1"}}, "is not in --initial-cluster"},
	} {
		s, err := kvorum.Start(t.Context(), tt.c)
		if err == nil {
			s.Close()
		}
		if err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: %v, want %q", tt.name, err, tt.want)
		}
	}
	if left := temporary(); len(left) > 0 {
		t.Errorf("left behind: %v", left)
	}
}

func TestStart_ContextEnds(t *testing.T) {
	temporary := temporaryDirs(t)

	// During the start: the address to join never answers.
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	ctx, cancel := context.WithCancel(t.Context())
	log := &trigger{text: "looking for the cluster to join", action: cancel}
	s, err := kvorum.Start(ctx, kvorum.Config{Temporary: true, Join: []string{silent.Addr().String()}, Logger: slog.New(slog.NewTextHandler(log, nil))})
	if err == nil {
		s.Close()
	}
	if !errors.Is(err, context.Canceled) {
		t.Errorf("canceled during the start: %v", err)
	}

	// Afterwards.
	ctx, cancel = context.WithCancel(t.Context())
	if s, err = kvorum.Start(ctx, kvorum.Config{Temporary: true}); err != nil {
		t.Fatal(err)
	}
	cancel()
	if err := s.Wait(); err != nil {
		t.Errorf("canceled after the start: %v", err)
	}
	if left := temporary(); len(left) > 0 {
		t.Errorf("left behind: %v", left)
	}
}

// An initial member cannot be ready without a majority, but can be closed.
func TestClose_BeforeReady(t *testing.T) {
	s := start(t, kvorum.Config{Temporary: true, Name: "a", ListenPeerURLs: []string{"http://127.0.0.1:0"}, Flags: []string{
		"--initial-cluster=a=http://127.0.0.1:0,b=http://127.0.0.1:1",
	}})
	if err := s.Close(); err != nil {
		t.Error(err)
	}
	select {
	case <-s.Ready():
		t.Error("one of two members was ready")
	case <-s.Done():
	}
}

// trigger calls action when a line of the log contains text.
type trigger struct {
	text   string
	action func()
}

func (l *trigger) Write(line []byte) (int, error) {
	if bytes.Contains(line, []byte(l.text)) {
		l.action()
	}
	return len(line), nil
}

// A program may serve http.DefaultServeMux to everyone.
func TestImport_AddsNoProfiles(t *testing.T) {
	r, err := http.NewRequest(http.MethodGet, "/debug/pprof/heap", nil)
	if err != nil {
		t.Fatal(err)
	}
	if _, pattern := http.DefaultServeMux.Handler(r); pattern != "" {
		t.Errorf("http.DefaultServeMux serves %s: does a package import net/http/pprof?", pattern)
	}
}
