//go:build process

package crash

import (
	"bytes"
	"context"
	"encoding/binary"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/bootstrap"
	"github.com/kvorum/kvorum/internal/server/consensus/peer"
	"github.com/kvorum/kvorum/internal/server/consensus/replica"
	"github.com/kvorum/kvorum/internal/server/consensus/wal"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// These tests show that safeguards which have tests in their own packages are active in a server.

func (s site) segments(t *testing.T) []string {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(s.dir, "wal", "*.wal"))
	must(t, err)
	return names
}

func (p *process) wantFailure(t *testing.T, says string) {
	t.Helper()
	if code := p.ExitCode(t); code != 1 || !strings.Contains(p.Log.String(), says) {
		t.Errorf("exit code %d, want 1 and %q:\n%s", code, says, p.Log)
	}
}

func TestLog_RefusesSegmentsThatDoNotFit(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	original, other := newSite(t), newSite(t)
	all := original.session(t, nil, 1, 1, syscall.SIGTERM)
	earlier := original.copied(t)
	all = original.session(t, original.session(t, all, 1, 1, syscall.SIGTERM), 1, 1, syscall.SIGTERM)
	p := other.start(t, "--initial-cluster-token=other")
	p.ready(t, other.client(t))
	newSite(t).start(t, "--wal-dir="+filepath.Join(other.dir, "wal")).wantFailure(t, "is it in use?")

	overwrite := func(from, to string) {
		b, err := os.ReadFile(from)
		must(t, err)
		must(t, os.WriteFile(to, b, 0o600))
	}
	for says, damage := range map[string]func(site){
		"which precedes this one, is missing": func(s site) { must(t, os.Remove(s.segments(t)[1])) },
		"the one that followed it is missing": func(s site) { must(t, os.Remove(s.segments(t)[2])) },
		"file of another member or cluster":   func(s site) { overwrite(other.segments(t)[0], s.segments(t)[0]) },
		"was synced": func(s site) { // the whole log is rolled back
			must(t, os.RemoveAll(filepath.Join(s.dir, "wal")))
			must(t, os.CopyFS(filepath.Join(s.dir, "wal"), os.DirFS(filepath.Join(earlier.dir, "wal"))))
		},
	} {
		s := original.copied(t)
		damage(s)
		before := exactContents(t, s.dir)
		p := s.start(t)
		p.wantFailure(t, says)
		if lost, output := s.wantRefused(t, p, before, all); lost > 0 {
			t.Errorf("%s: the table has all writes:\n%s", says, output)
		}
	}
}

// The log is released as the table is flushed, and a watcher that does not read delays no write.
func TestHeavyWrites_BoundTheLogAndTheWatchQueue(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	s := newSite(t)
	p, c := s.start(t), s.client(t)
	p.ready(t, c)
	watch, err := pb.NewWatchClient(s.client(t).ActiveConnection()).Watch(t.Context(), grpc.MaxCallRecvMsgSize(1<<30))
	must(t, err)
	must(t, watch.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{
		CreateRequest: &pb.WatchCreateRequest{Key: []byte("key/"), RangeEnd: []byte("key0"), StartRevision: 1},
	}}))
	var all []written
	wait.For(t, "the first segment to be released", func() bool {
		all = writeRandom(t, c, all, 10, 300_000)
		return !strings.HasSuffix(s.segments(t)[0], "00001.wal")
	})
	for rest := all; len(rest) > 0; {
		response, err := watch.Recv()
		must(t, err)
		for _, e := range response.Events {
			if string(e.Kv.Key) != rest[0].key {
				t.Fatalf("the watcher receives %s instead of %s", e.Kv.Key, rest[0].key)
			}
			rest = rest[1:]
		}
	}
	must(t, p.Process.Kill())
	p.ExitCode(t)
	s.start(t).ready(t, c)
	wantWritten(t, c, all)
}

// The directory is that of a member of 0.7.0 which crashed after its log had recorded a received snapshot.
func TestStart_RestoresAnInterruptedSnapshot(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	ahead := newSite(t)
	all := ahead.session(t, nil, 1, 1, syscall.SIGTERM)
	s := ahead.copied(t)
	all = ahead.session(t, all, 5, 1, syscall.SIGTERM)

	machine, err := state.Open(state.Options{Dir: filepath.Join(ahead.dir, "table")})
	must(t, err)
	var snapshot bytes.Buffer
	_, err = machine.WriteSnapshot(&snapshot)
	must(t, err)
	must(t, machine.Close())
	index, term := uint64(machine.View().Index), uint64(machine.View().Term)
	file := filepath.Join("received", peer.SnapshotFile(&raftpb.SnapshotMetadata{Index: &index, Term: &term}))
	must(t, os.WriteFile(filepath.Join(s.dir, file), snapshot.Bytes(), 0o600))
	id, err := bootstrap.ReadIdentity(s.dir)
	must(t, err)
	log := wal.Options{Dir: filepath.Join(s.dir, "wal")}
	binary.BigEndian.PutUint64(log.Identity[:], id.Cluster)
	binary.BigEndian.PutUint64(log.Identity[8:], id.Member)
	must(t, replica.RebaseLog(replica.LogOptions{WAL: log}, index, term, machine.View().Configuration))

	damaged := s.copied(t)
	edit(t, filepath.Join(damaged.dir, file), flipMiddle)
	before := exactContents(t, damaged.dir)
	damaged.wantRefused(t, damaged.start(t), before, all)

	s.start(t).ready(t, s.client(t))
	wantWritten(t, s.client(t), all)
}

// No election timeout passes in this test, and no member is idle for one.
func TestCluster_NoticesFailuresWithoutTimeouts(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	c := newCluster(t, 3, []string{"--election-timeout=50000", "--max-waiting-requests=2", "--logger=zap"})
	first := c.leader()
	all := writeRandom(t, first.client, nil, 20, 10)
	killed := time.Now()
	first.Kill()
	next := c.others(first)
	writeRandom(t, next[0].client, all, 1, 10)
	if took := time.Since(killed); took >= 50*time.Second {
		t.Errorf("the end of the leader's process was noticed after %v", took)
	}

	// Only the commit file shows that these entries were synced.
	must(t, os.Remove(filepath.Join(first.dir, "synced")))
	edit(t, first.segments(t)[0], func(b []byte) []byte { clear(b[bytes.Index(b, []byte(all[10].key)):]); return b })
	c.start(first, "new")
	first.wantFailure(t, "the log ends before what this member has acknowledged")

	// Without a quorum, only a limited number of writes wait.
	next[1].Pause(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	kv := clientv3.NewKVFromKVClient(pb.NewKVClient(next[0].plainConn(t)), nil)
	failed := make(chan error, 3)
	for range cap(failed) {
		go func() {
			_, err := kv.Put(ctx, "waiting", "")
			failed <- err
		}()
	}
	if err := <-failed; !refusedWith(err, fault.TooManyRequests) {
		t.Errorf("the third write ends with %v", err)
	}
}
