package replica

import (
	"math/rand/v2"
	"os"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/kvorum/kvorum/internal/server/consensus/wal"
)

// lazyCluster returns a cluster of three that member 1 leads. Its machines never flush.
func lazyCluster(t *testing.T, witness uint64) *cluster {
	t.Helper()
	c := newCluster(rand.New(rand.NewPCG(1, 1)), 3)
	c.witness = witness
	for _, id := range c.ids {
		c.members[id].machine.lazy = true
		restart(t, c.members[id])
	}
	c.members[1].r.core.Campaign()
	settle(t, c)
	return c
}

func restart(t *testing.T, m *member) {
	t.Helper()
	if err := m.start(); err != nil {
		t.Fatal(err)
	}
}

func beat(t *testing.T, c *cluster, ticks int) {
	t.Helper()
	for range ticks {
		if err := c.beat(); err != nil {
			t.Fatal(err)
		}
	}
}

func isolate(c *cluster, id uint64) {
	for _, other := range c.ids {
		c.cut[[2]uint64{id, other}], c.cut[[2]uint64{other, id}] = true, true
	}
}

func wantRecovery(t *testing.T, m *member, want Recovery, items ...string) {
	t.Helper()
	if got := m.r.Status().Recovery; got != want {
		t.Fatalf("%v: recovery is %d, want %d", m, got, want)
	}
	if want == Recovered && !slices.Equal(m.machine.now.items, items) {
		t.Fatalf("%v serves %q, want %q", m, m.machine.now.items, items)
	}
}

func TestRecovery_AfterCrashNeedsNoQuorum(t *testing.T) {
	c := lazyCluster(t, 0)
	c.members[1].step.Propose([]byte("a"))
	settle(t, c)
	for _, m := range []*member{c.members[2], c.members[1]} {
		isolate(c, m.id)
		m.crash(100) // only the process ends
		restart(t, m)
		changed := m.r.Status().RecoveryChanged()
		wantRecovery(t, m, Recovering)
		settle(t, c)
		wantRecovery(t, m, Recovered, "a")
		select {
		case <-changed:
		default:
			t.Error("waiting requests are not notified")
		}
	}
}

func TestRecovery_AfterPowerLossAsksTheLeader(t *testing.T) {
	c := lazyCluster(t, 0)
	c.members[1].step.Propose([]byte("a"))
	settle(t, c)
	m := c.members[2]
	m.crash(0)
	restart(t, m)
	settle(t, c)
	wantRecovery(t, m, Recovering) // it cannot know that its last entry is committed
	beat(t, c, 1)
	wantRecovery(t, m, Recovered, "a")
}

func TestRecovery_AfterPowerLossWhenIdle(t *testing.T) {
	c := lazyCluster(t, 0)
	c.members[1].step.Propose([]byte("a"))
	beat(t, c, 12)
	m := c.members[2]
	isolate(c, 2)
	m.crash(0)
	restart(t, m)
	settle(t, c)
	wantRecovery(t, m, Recovered, "a")
}

func TestRecovery_WithUncommittedEntries(t *testing.T) {
	for _, quorum := range []bool{false, true} {
		c := lazyCluster(t, 0)
		m := c.members[1]
		m.step.Propose([]byte("a"))
		settle(t, c)
		isolate(c, 1)
		for range 5 {
			m.step.Propose([]byte("lost"))
			settle(t, c)
		}
		m.crash(100)
		beat(t, c, 30)
		if quorum {
			clear(c.cut)
		}
		restart(t, m)
		settle(t, c)
		wantRecovery(t, m, Recovering)
		if quorum {
			beat(t, c, 2)
		} else {
			beat(t, c, 20)
		}
		wantRecovery(t, m, Recovered, "a")
	}
}

func TestRecovery_NewMemberWaitsForData(t *testing.T) {
	c := lazyCluster(t, 0)
	leader := c.members[1]
	leader.step.Propose([]byte("a"))
	leader.step.Configure(&pb.ConfChangeV2{
		Changes: []*pb.ConfChangeSingle{{Type: pb.ConfChangeAddLearnerNode.Enum(), NodeId: new(uint64(4))}},
		Context: []byte("add"),
	})
	settle(t, c)
	m := c.add(4, listState{})
	isolate(c, 4)
	restart(t, m)
	beat(t, c, 25)
	wantRecovery(t, m, Isolated)

	clear(c.cut)
	c.holding = true
	beat(t, c, 50)
	wantRecovery(t, m, Recovering)
	leader.step.Propose([]byte("during the copy"))
	settle(t, c)

	c.holding, c.wire, c.held = false, c.held, nil
	beat(t, c, 2)
	wantRecovery(t, m, Recovered, leader.machine.now.items...)
}

// The replay overwrites the file with an older entry, so the fault must outlast a second crash.
func TestRecovery_AfterFaultOfCommitFileNeedsLeader(t *testing.T) {
	const path = "log/commit"
	for name, fault := range map[string]func(*testing.T, *member){
		"unreadable": func(_ *testing.T, m *member) { m.unreadable = path },
		"damaged": func(t *testing.T, m *member) {
			f, err := m.fs.OpenReadWrite(path, vfs.WriteCategoryUnspecified)
			if err != nil {
				t.Fatal(err)
			}
			defer f.Close()
			if _, err := f.WriteAt([]byte{0xff}, 0); err != nil {
				t.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := lazyCluster(t, 0)
			m := c.members[2]
			write := func(item string) {
				c.members[1].step.Propose([]byte(item))
				settle(t, c)
			}
			restartAlone := func() {
				isolate(c, m.id)
				m.crash(100)
				restart(t, m)
				beat(t, c, 25)
			}
			write("a")
			write("b")
			fault(t, m)
			for range 2 {
				restartAlone()
				wantRecovery(t, m, Recovering)
				m.unreadable = ""
			}
			clear(c.cut)
			beat(t, c, 2)
			wantRecovery(t, m, Recovered, "a", "b")

			write("c")
			restartAlone()
			wantRecovery(t, m, Recovered, "a", "b", "c")
		})
	}
}

// leaderOf returns the leader of a new cluster. Its machine never flushes.
func leaderOf(t *testing.T, size int) *member {
	t.Helper()
	c := newCluster(rand.New(rand.NewPCG(1, 1)), size)
	for _, id := range c.ids {
		restart(t, c.members[id])
	}
	m := c.members[1]
	m.machine.lazy = true
	m.r.core.Campaign()
	settle(t, c)
	return m
}

func changeMember(m *member, change pb.ConfChangeType, id uint64) {
	m.step.Configure(&pb.ConfChangeV2{
		Changes: []*pb.ConfChangeSingle{{Type: change.Enum(), NodeId: &id}},
		Context: []byte("change"),
	})
}

// restartWithSlowDisk restarts a member after a crash of its process, and lets time pass while no write completes.
func restartWithSlowDisk(t *testing.T, m *member) {
	t.Helper()
	m.crash(100)
	restart(t, m)
	for range 25 {
		m.step.Tick()
		if _, err := m.step.Apply(); err != nil {
			t.Fatal(err)
		}
	}
}

// The only voter does not record its commit index, so it must wait for its election, however slow its disk is.
func TestRecovery_OnlyVoterWaitsForItsElection(t *testing.T) {
	for _, size := range []int{1, 2} {
		m := leaderOf(t, size)
		items := []string{"a"}
		if size == 2 { // It becomes the only voter during the replay.
			changeMember(m, pb.ConfChangeRemoveNode, 2)
			settle(t, m.c)
			items = []string{"change", "a"}
		}
		m.step.Propose([]byte("a"))
		settle(t, m.c)
		restartWithSlowDisk(t, m)
		wantRecovery(t, m, Recovering)
		beat(t, m.c, 2)
		wantRecovery(t, m, Recovered, items...)
	}
}

func TestRecovery_FormerOnlyVoterNeedsNoQuorum(t *testing.T) {
	m := leaderOf(t, 1)
	changeMember(m, pb.ConfChangeAddNode, 2)
	m.step.Propose([]byte("a")) // It is applied together with the change.
	settle(t, m.c)
	m.step.Propose([]byte("uncommitted"))
	settle(t, m.c)
	restartWithSlowDisk(t, m)
	wantRecovery(t, m, Recovered, "change", "a")
}

// oneEntry is a log that contains only the entry 7 of term 3.
type oneEntry struct{ withCommit }

func (oneEntry) Term(index uint64) (uint64, error) {
	if index != 7 {
		return 0, os.ErrNotExist
	}
	return 3, nil
}

func TestCommitFile_IgnoresWhatDoesNotMatch(t *testing.T) {
	o := wal.Options{FS: vfs.NewMem(), Identity: [16]byte{1}}
	f := newCommitFile(o)
	if got := f.read(oneEntry{}); got != 0 {
		t.Errorf("without a file: %d", got)
	}
	for _, c := range []struct{ index, term, want uint64 }{{8, 3, 0}, {7, 2, 0}, {7, 3, 7}} {
		if err := f.write(&pb.Entry{Index: &c.index, Term: &c.term}, true); err != nil {
			t.Fatal(err)
		}
		if got := newCommitFile(o).read(oneEntry{}); got != c.want {
			t.Errorf("entry %d of term %d: got %d, want %d", c.index, c.term, got, c.want)
		}
	}
	if got := newCommitFile(wal.Options{FS: o.FS}).read(oneEntry{}); got != 0 {
		t.Errorf("file of another member: %d", got)
	}
	for bit := range 8 * commitFileBytes {
		damaged := f.data
		damaged[bit/8] ^= 1 << (bit % 8)
		if _, err := f.file.WriteAt(damaged[:], 0); err != nil {
			t.Fatal(err)
		}
		if got := newCommitFile(o).read(oneEntry{}); got != 0 {
			t.Errorf("bit %d flipped: %d", bit, got)
		}
	}
}
