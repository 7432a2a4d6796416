package member

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/kvorum/kvorum/internal/server/consensus/replica"
	"github.com/kvorum/kvorum/internal/server/storage/staging"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

const leaderID = 0xb

// sentSnapshot is a snapshot of a cluster in which the member under test is a learner.
type sentSnapshot struct {
	data []byte
	at   staging.EntryID
	view *state.View

	hasFiles bool
}

// leaderSnapshots returns snapshots of successive states.
func leaderSnapshots(t *testing.T, count int) []sentSnapshot {
	return snapshotsOf(t, memoryMachine(t), count, func(i int) []byte { return bytes.Repeat([]byte{byte(i)}, 3000) })
}

// snapshotsWithFiles returns two successive snapshots that contain both rows and files.
func snapshotsWithFiles(t *testing.T) []sentSnapshot {
	// A snapshot contains the rows of a file instead if a compaction has just replaced that file.
	source, err := state.Open(state.Options{FS: vfs.NewMem(), Dir: "/table", NoCompactions: true})
	check(t, err)
	t.Cleanup(func() { check(t, source.Close()) })
	sent := snapshotsOf(t, source, 3, func(i int) []byte {
		value := make([]byte, []int{260 << 10, 260 << 10, 100}[i])
		rand.NewChaCha8([32]byte{byte(i)}).Read(value)
		return value
	})[1:]
	if !sent[0].hasFiles || !sent[1].hasFiles {
		t.Fatal("a snapshot has only rows")
	}
	return sent
}

// recordedTransfer is a staging.Transfer to a member that accepts files.
type recordedTransfer struct {
	bytes.Buffer
	files bytes.Buffer // a copy of what was written to Files
}

func (r *recordedTransfer) Files() io.Writer { return io.MultiWriter(&r.Buffer, &r.files) }

// snapshotsOf puts values into an empty state machine, and returns a snapshot after each.
func snapshotsOf(t *testing.T, source *state.Machine, count int, value func(i int) []byte) (all []sentSnapshot) {
	check(t, source.Bootstrap(Genesis(0xc, []state.Member{
		{ID: testID, PeerURLs: []string{"http://localhost:1"}, Learner: true},
		{ID: leaderID, PeerURLs: []string{"http://localhost:2"}},
	})))
	for i := range count {
		put := command(t, state.Put, &pb.PutRequest{Key: fmt.Append(nil, i), Value: value(i)})
		_, err := source.Apply([]state.Entry{{Index: source.View().Index + 1, Term: 2, Commands: [][]byte{put}}})
		check(t, errors.Join(err, source.Flush()))
		var data recordedTransfer
		index, err := source.WriteSnapshot(&data)
		check(t, err)
		all = append(all, sentSnapshot{data.Bytes(), staging.EntryID{Index: uint64(index), Term: 2}, source.View(), data.files.Len() > 0})
	}
	return all
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (s sentSnapshot) message() *raftpb.Message {
	members := &raftpb.ConfState{Voters: []uint64{leaderID}, Learners: []uint64{testID}}
	return &raftpb.Message{
		Type: raftpb.MsgSnap.Enum(), From: new(uint64(leaderID)), To: new(uint64(testID)), Term: &s.at.Term,
		Snapshot: &raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{Index: &s.at.Index, Term: &s.at.Term, ConfState: members}},
	}
}

// compare returns an error unless a view has the position and the keys of the snapshot.
func (s sentSnapshot) compare(v *state.View) error {
	everything := &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}}
	want, wantErr := s.view.Range(everything)
	got, err := v.Range(everything)
	if v.Index != s.view.Index || v.Checksum != s.view.Checksum || !slices.EqualFunc(got.Pairs, want.Pairs, bytes.Equal) {
		err = errors.Join(err, fmt.Errorf("the state at index %d is not that of the snapshot at %d", v.Index, s.at.Index))
	}
	return errors.Join(err, wantErr)
}

// stage passes a snapshot to a writer, as package peer does.
func stage(begin func() (staging.Writer, error), data []byte, at staging.EntryID) error {
	w, err := begin()
	if err != nil {
		return err
	}
	for chunk := range slices.Chunk(data, 1000) {
		if _, err := w.Write(chunk); err != nil {
			return errors.Join(err, w.Discard())
		}
	}
	return w.Finish(at)
}

func learnerOptions(fs vfs.FS, fresh bool) Options {
	o := testOptions(fs, fresh, keepFew)
	o.Genesis, o.State.MemtableBytes = state.Genesis{}, 32<<10
	return o
}

func tableFolders(t *testing.T, o Options) []string {
	names, err := o.FS.List(o.State.Dir)
	check(t, err)
	slices.Sort(names)
	return slices.DeleteFunc(names, func(name string) bool { return !strings.HasPrefix(name, "table-") })
}

// A new member receives a snapshot, and a second one that arrives before the first is installed. The power fails before
// each change to the disk. The member must start without a repair, with a whole state that is no older than what it had.
func TestPowerLoss_DuringSnapshotsLeavesOldOrNewState(t *testing.T) {
	t.Run("rows", func(t *testing.T) { cutPowerDuringSnapshots(t, leaderSnapshots(t, 2)) })
	t.Run("files", func(t *testing.T) {
		testenv.Full(t)
		cutPowerDuringSnapshots(t, snapshotsWithFiles(t))
	})
}

func cutPowerDuringSnapshots(t *testing.T, sent []sentSnapshot) {
	h := newHistory()
	c := &powerCutter{
		disk: newDisk(vfs.NewCrashableMem()), h: h, rng: rand.New(rand.NewPCG(testenv.Seed(t), 0)),
		each: 1, all: testenv.ByTier(false, false, true),
	}
	check(t, errors.Join(c.disk.MkdirAll("/data", 0o700), syncDir(c.disk, "/")))
	m, err := Open(learnerOptions(c.fs(), true))
	check(t, err)
	c.mu.Lock()
	c.mu.crashes = nil // the first start is not the subject
	c.mu.Unlock()
	r := start(m)

	check(t, stage(m.snapshots.begin, sent[0].data, sent[0].at))
	second, err := m.snapshots.begin()
	check(t, err)
	half := len(sent[1].data) / 2
	_, err = second.Write(sent[1].data[:half])
	check(t, err)
	install := func(s sentSnapshot) {
		check(t, m.snapshots.take(s.message()))
		wait.For(t, "the snapshot is installed", func() bool { return m.View().Index == s.view.Index })
		check(t, h.acknowledge(state.Outcome{Revision: s.view.Revision}))
	}
	install(sent[0])
	_, err = second.Write(sent[1].data[half:])
	check(t, errors.Join(err, second.Finish(sent[1].at)))
	install(sent[1])
	check(t, r.shutdown())

	seen := map[state.Index]int{}
	for _, k := range c.mu.crashes {
		o := learnerOptions(newDisk(k.mem), false)
		m, err := Open(o)
		if err != nil {
			t.Fatalf("power loss before %s: %v", k.what, err)
		}
		v := m.View()
		seen[v.Index]++
		if v.Index > 0 {
			err = sent[v.Index-sent[0].view.Index].compare(v)
		}
		if err := errors.Join(err, m.Close()); err != nil || v.Revision < k.last || len(tableFolders(t, o)) != 1 {
			t.Fatalf("power loss before %s: revision %d after %d, in %v: %v", k.what, v.Revision, k.last, tableFolders(t, o), err)
		}
	}
	if len(seen) != 1+len(sent) {
		t.Errorf("power losses by the resulting index: %v", seen)
	}
}

func TestSnapshot_IsDiscardedIfRepeatedOrOutdated(t *testing.T) {
	sent, o := leaderSnapshots(t, 2), learnerOptions(vfs.NewMem(), true)
	m, err := Open(o)
	check(t, err)
	r := start(m)
	for range 2 {
		check(t, stage(m.snapshots.begin, sent[1].data, sent[1].at))
	}
	if folders := tableFolders(t, o); len(folders) != 2 {
		t.Errorf("after a repeated snapshot: %v", folders)
	}
	check(t, m.snapshots.take(sent[1].message()))
	wait.For(t, "the snapshot is installed", func() bool { return m.View().Index == sent[1].view.Index })

	check(t, stage(m.snapshots.begin, sent[0].data, sent[0].at))
	check(t, m.snapshots.take(sent[0].message()))
	isRemoved := func() bool { return len(tableFolders(t, o)) == 1 }
	wait.For(t, "the outdated snapshot is removed", isRemoved)

	// The state may pass a snapshot long after Raft has ignored it. No further call then concerns that snapshot.
	check(t, stage(m.snapshots.begin, sent[0].data, sent[0].at))
	wait.For(t, "the ignored snapshot is removed", isRemoved)
	check(t, errors.Join(sent[1].compare(m.View()), r.shutdown()))
	if folders := tableFolders(t, o); len(folders) != 1 {
		t.Errorf("after an outdated snapshot: %v", folders)
	}
}

func TestSnapshot_IsRefusedOnAFullDisk(t *testing.T) {
	fs := &limitedFS{FS: vfs.NewMem(), deferred: make(chan string, 10)}
	o := learnerOptions(fs, true)
	m, err := Open(o)
	check(t, err)
	defer m.Close()
	if _, err := m.snapshots.begin(); !errors.Is(err, state.ErrNoRoom) || len(tableFolders(t, o)) != 1 {
		t.Errorf("%v; the tables are %v", err, tableFolders(t, o))
	}
}

// The member has crashed after its log had recorded a snapshot, and before it had installed that.
func TestStagedSnapshot_IsUsedOnlyIfIntact(t *testing.T) {
	s, dir := leaderSnapshots(t, 1)[0], t.TempDir()
	o := learnerOptions(vfs.Default, true)
	o.State.Dir, o.Replica.Log.WAL.Dir, o.Replica.Log.WAL.FloorFile = filepath.Join(dir, "table"), filepath.Join(dir, "wal"), ""
	m, err := Open(o)
	check(t, err)
	check(t, errors.Join(stage(m.snapshots.begin, s.data, s.at), m.Close()))
	o.Fresh = false
	check(t, replica.RebaseLog(o.logOptions(), s.at.Index, s.at.Term, s.view.Configuration))

	stopped := StoppedOptions{Cluster: o.Cluster, ID: o.ID, TableDir: o.State.Dir, LogDir: o.Replica.Log.WAL.Dir}
	check(t, ReadStopped(stopped, func(found *Stopped) error { return s.compare(found.View()) }))

	files, err := filepath.Glob(filepath.Join(o.State.Dir, tableFolders(t, o)[1], "*.sst"))
	check(t, err)
	flipBit := func(name string) {
		f, err := o.FS.OpenReadWrite(name, vfs.WriteCategoryUnspecified)
		check(t, err)
		var b [1]byte
		_, err = f.ReadAt(b[:], 10)
		check(t, err)
		_, err = f.WriteAt([]byte{b[0] ^ 1}, 10)
		check(t, errors.Join(err, f.Close()))
	}
	for _, name := range files {
		flipBit(name)
		if _, err := Open(o); !errors.Is(err, ErrTableDamaged) {
			t.Fatalf("a start with a damaged %s: %v", name, err)
		}
		flipBit(name)
	}
	m, err = Open(o)
	check(t, err)
	check(t, errors.Join(s.compare(m.View()), m.Close()))
}
