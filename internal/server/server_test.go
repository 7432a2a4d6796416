package server

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/server/consensus/member"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/port"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// A server that is stopped while it waits to join a cluster ends without an error.
func TestRun_StoppedWhileJoining(t *testing.T) {
	s, _, err := config.Parse([]string{
		"--name=c", "--data-dir=" + t.TempDir(), "--join=127.0.0.1:1", "--listen-peer-urls=http://127.0.0.1:0",
		"--listen-client-urls=http://127.0.0.1:0", "--advertise-client-urls=http://127.0.0.1:0",
	}, nil, "kvorum")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	log := &logTrigger{text: "; ask http://127.0.0.1:1 as a client", action: cancel}
	if err := Run(ctx, Options{Settings: s, Logger: slog.New(slog.NewTextHandler(log, nil))}); err != nil {
		t.Errorf("ended with %v", err)
	}
	if ctx.Err() != context.Canceled {
		t.Error("the log never named the reason for waiting")
	}
}

// The data of an etcd server stay as they are, and the error names the command that takes them
// over.
func TestOpen_RefusesDataOfEtcd(t *testing.T) {
	dir := t.TempDir()
	database := filepath.Join(dir, "member", "snap", "db")
	must(t, os.MkdirAll(filepath.Dir(database), 0o700))
	must(t, os.WriteFile(database, nil, 0o600))
	settings := parse(t, dir) // members use TLS, for which the cluster makes certificates
	if _, err := Open(t.Context(), Options{Settings: settings}); err == nil || !strings.Contains(err.Error(), "kvorum import "+dir+" --data-dir NEW") {
		t.Errorf("got %v", err)
	}
	if entries, err := os.ReadDir(dir); err != nil || len(entries) != 1 {
		t.Errorf("the directory has %v, %v", entries, err)
	}
}

// A single member that was started on localhost can get others after a restart with the address of its machine.
func TestRestart_MovesTheOnlyMemberFromLocalhost(t *testing.T) {
	testenv.Parallel(t)
	dir, peers := filepath.Join(t.TempDir(), "m1"), "https://"+port.Free(t)
	run(t, dir, "--listen-peer-urls="+peers).close()
	const reachable = "https://192.0.2.1:2380"
	c := run(t, dir, "--listen-peer-urls="+peers, "--initial-advertise-peer-urls="+reachable).connect("root")
	wait.For(t, "the new address", func() bool {
		r, err := c.MemberList(t.Context())
		return err == nil && slices.Equal(r.Members[0].PeerURLs, []string{reachable})
	})
}

// What supervises a process often starts it again only after an error.
func TestRun_RemovedMemberJoinsAgain(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	peers := []string{port.Free(t), port.Free(t)}
	type running struct {
		serves chan struct{}
		ended  chan error
	}
	dirs := []string{t.TempDir(), t.TempDir()}
	clients := []string{port.Free(t), port.Free(t)}
	ctx, cancel := context.WithCancel(context.Background())
	start := func(i int) running {
		s, _, err := config.Parse([]string{
			fmt.Sprint("--name=m", i), "--data-dir=" + dirs[i], "--listen-client-urls=http://" + clients[i], "--advertise-client-urls=http://" + clients[i],
			"--listen-peer-urls=http://" + peers[i], "--initial-advertise-peer-urls=http://" + peers[i],
			"--join=" + strings.Join(peers, ","), "--initial-cluster-state=auto",
		}, nil, "kvorum")
		must(t, err)
		r := running{make(chan struct{}), make(chan error, 1)}
		go func() { r.ended <- Run(ctx, Options{Settings: s, Ready: func() { close(r.serves) }}) }()
		return r
	}
	ready := func(r running) {
		t.Helper()
		select {
		case <-r.serves:
		case err := <-r.ended:
			t.Fatal(err)
		}
	}
	first, second := start(0), start(1)
	ready(first)
	ready(second)

	c, err := clientv3.New(clientv3.Config{Endpoints: clients[:1], Logger: zap.NewNop()})
	must(t, err)
	defer c.Close()
	members := func() map[string]uint64 {
		r, err := c.MemberList(t.Context())
		must(t, err)
		ids := map[string]uint64{}
		for _, m := range r.Members {
			ids[m.Name] = m.ID
		}
		return ids
	}
	removed := members()["m1"]
	wait.For(t, "the cluster permits the removal", func() bool {
		_, err := c.MemberRemove(t.Context(), removed)
		return err == nil || errors.Is(err, rpctypes.ErrMemberNotFound)
	})
	if err := <-second.ended; !errors.Is(err, member.ErrRemoved) {
		t.Errorf("the removed member ends with %v", err)
	}
	second = start(1)
	ready(second)
	if id := members()["m1"]; id == 0 || id == removed {
		t.Errorf("it has the ID %x, and had %x", id, removed)
	}
	cancel()
	for _, r := range []running{first, second} {
		if err := <-r.ended; err != nil {
			t.Error(err)
		}
	}
}

// startServer runs a member until the test ends, and returns its client address.
func startServer(t testing.TB, scheme string, flags ...string) (addr string) {
	t.Helper()
	clients, peers := port.Free(t), port.Free(t)
	s, _, err := config.Parse(append([]string{
		"--data-dir=" + t.TempDir(), "--listen-client-urls=" + scheme + "://" + clients, "--advertise-client-urls=" + scheme + "://" + clients,
		"--listen-peer-urls=http://" + peers, "--initial-advertise-peer-urls=http://" + peers, "--initial-cluster=default=http://" + peers,
		"--bcrypt-cost=4",
	}, flags...), nil, "kvorum")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
	serves, ended := make(chan struct{}), make(chan error, 1)
	go func() { ended <- Run(ctx, Options{Settings: s, Ready: func() { close(serves) }}) }()
	t.Cleanup(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	select {
	case <-serves:
	case err := <-ended:
		ended <- nil
		t.Fatal(err)
	}
	return clients
}

// logTrigger calls action when a line of the log contains text.
type logTrigger struct {
	text   string
	action func()
	once   sync.Once
}

func (l *logTrigger) Write(line []byte) (int, error) {
	if bytes.Contains(line, []byte(l.text)) {
		l.once.Do(l.action)
	}
	return len(line), nil
}
