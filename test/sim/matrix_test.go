//go:build process

package sim

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/cryptotest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/server/consensus/replica"
	"github.com/kvorum/kvorum/internal/server/consensus/wal"
	"github.com/kvorum/kvorum/internal/server/storage/failstop"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/testenv"
)

// A failure of a majority breaks the assumptions of raft, and so those of the oracle. The matrix therefore has a
// small world of its own, in which replica, state, lineage and failstop are real. A seed chooses when each machine
// starts after the failure, and whether the unaffected ones were down. Rejoining and bootstrap flags need I/O: the
// matrix in test/crash covers them.
//
// The key "late" is written after disks are copied. A client writes "stray" wherever "late" is missing, so a state
// with both is a mixture of two histories.

func TestFailureMatrix(t *testing.T) {
	verdicts := map[failstop.Kind]int{}
	for _, kind := range []string{"emptied", "cloned", "reverted", "outdated", "restored"} {
		for affected := 1; affected <= 3; affected++ {
			for _, extra := range []string{"replica", "witness"} {
				t.Run(fmt.Sprintf("%s-%d-%s", kind, affected, extra), func(t *testing.T) {
					for seed := range testenv.ByTier(1, 2, testenv.CampaignSize[uint64](10, 50)) {
						runtime.GC()
						cryptotest.SetGlobalRandom(t, *seedFlag+seed) // raft's election timeouts
						c := newCell(t, *seedFlag+seed, extra == "witness")
						c.run(kind, affected)
						for _, n := range c.nodes {
							verdicts[n.verdict]++
						}
					}
				})
			}
		}
	}
	t.Log("machines by verdict:", verdicts)
}

// cell is a cluster of three voters, with a read replica or with a witness among them.
type cell struct {
	t        *testing.T
	seed     uint64
	rng      *rand.Rand
	genesis  state.Genesis
	nodes    []*cellNode // by ID, then the clones
	inFlight []envelope
	strayed  bool // "stray" was acknowledged
}

type envelope struct {
	to  *cellNode
	msg *raftpb.Message
}

// cellNode is a machine. Of member it uses the disks, the state and the replica.
type cellNode struct {
	member
	c         *cell
	own       lineage.Run
	history   lineage.ID // that it proposes
	startsIn  int        // ticks; 0: it is not about to start
	verdict   failstop.Kind
	read      *replica.Call[state.Outcome]
	write     *replica.Call[state.Outcome]
	readAfter bool // the read began after "stray" was acknowledged
	reads     int  // that have succeeded
}

func newCell(t *testing.T, seed uint64, witness bool) *cell {
	c := &cell{t: t, seed: seed, rng: rand.New(rand.NewPCG(seed, 0))}
	members := &raftpb.ConfState{Voters: []uint64{1, 2, 3}}
	if !witness {
		members.Learners = []uint64{4}
	}
	c.genesis = state.Genesis{Cluster: cluster, Format: state.Format, Index: 1, Term: 1}
	c.genesis.Configuration = encode(nil, members)
	for _, id := range slices.Concat(members.Voters, members.Learners) {
		n := &cellNode{c: c, member: member{id: id, witness: witness && id == 3}}
		n.empty()
		c.nodes = append(c.nodes, n)
		c.genesis.Members = append(c.genesis.Members,
			state.Member{ID: state.MemberID(id), PeerURLs: []string{peerURL(id)}, Learner: id == 4, Witness: n.witness})
	}
	return c
}

func (c *cell) fail(format string, args ...any) {
	c.t.Helper()
	for _, n := range c.nodes {
		c.t.Logf("verdict %d: %s", n.verdict, n.describe())
	}
	c.t.Fatalf("seed %d: %s", c.seed, fmt.Sprintf(format, args...))
}

func (c *cell) must(err error) {
	if c.t.Helper(); err != nil {
		c.fail("%v", err)
	}
}

func (c *cell) run(kind string, count int) {
	affected, others := c.nodes[:count:count], slices.Clone(c.nodes[count:])
	c.startAll(c.nodes)
	original := c.nodes[0].state.View().Lineage
	var copies []image
	for _, n := range affected {
		copies = append(copies, n.image())
	}
	if kind == "outdated" {
		for _, n := range affected {
			n.kill()
		}
		c.startAll(affected)
	}
	if kind == "reverted" && count == 3 && c.seed%2 == 0 { // a pause for disk snapshots may cause an election
		leader := c.nodes[c.nodes[0].r.Status().Leader-1]
		leader.step.TransferLeader(leader.id%2 + 1)
		c.ticks(5, false)
	}
	for range 1 + c.rng.IntN(20) {
		c.nodes[0].propose(state.Put, &pb.PutRequest{Key: []byte("late")})
		c.ticks(1, false)
	}
	c.ticks(5, false)
	survivor := slices.ContainsFunc(others, func(n *cellNode) bool { return n.has("late") }) || kind == "cloned"

	for i, n := range affected {
		if kind == "cloned" {
			n = &cellNode{c: c, member: member{id: n.id, witness: n.witness, ran: true}}
			c.nodes = append(c.nodes, n)
		}
		n.kill()
		n.install(copies[i])
		if kind == "emptied" || kind == "restored" {
			n.empty()
		}
		if kind == "restored" && !n.witness {
			n.restore(original)
		}
		n.startsIn = 1 + c.rng.IntN(30)
	}
	for _, n := range others {
		if kind != "cloned" && c.rng.IntN(2) == 0 {
			n.kill()
			n.startsIn = 1 + c.rng.IntN(120)
		}
	}
	c.ticks(240, true)

	for _, n := range others {
		if n.verdict != 0 && (count == 1 || kind == "cloned" || n.verdict != failstop.Ahead && n.verdict != failstop.Outvoted) {
			c.fail("%v is healthy, but has stopped", &n.member)
		}
	}
	for _, clone := range c.nodes[len(c.genesis.Members):] {
		if clone.verdict != failstop.Cloned || c.nodes[clone.id-1].verdict != 0 {
			c.fail("of two copies of %v, only the clone must stop", &clone.member)
		}
	}
	if chosen := c.operate(original); survivor && (chosen == nil || !chosen.has("late")) {
		c.fail("the advice loses acknowledged writes")
	}
}

// operate returns the machine whose data the printed advice leads to, or nil if none is left.
func (c *cell) operate(original lineage.Lineage) (chosen *cellNode) {
	for _, n := range c.nodes {
		n.reads = 0
	}
	c.ticks(20, true)
	serving := slices.DeleteFunc(slices.Clone(c.nodes), func(n *cellNode) bool { return n.reads == 0 })
	for _, n := range c.nodes {
		switch {
		case n.witness:
		case n.verdict == failstop.Ahead, n.verdict == failstop.Outvoted:
			return n // "to continue with the data of this member"
		case n.up && n.reads == 0 && len(serving) > 0 && len(n.rejections()) == 0:
			c.fail("%v neither serves nor says why", &n.member)
		}
	}
	if len(serving) > 0 {
		return serving[0] // the others rejoin
	}
	for _, n := range c.nodes { // recover
		if n.witness || n.copy().Lineage.Compare(original) != lineage.Same {
			continue
		}
		if chosen == nil {
			chosen = n
		} else if _, ahead := n.copy().Compare(chosen.copy()); ahead > 0 {
			chosen = n
		}
	}
	return chosen
}

// startAll starts machines, and waits until all members have recorded their runs.
func (c *cell) startAll(nodes []*cellNode) {
	for _, n := range nodes {
		n.start()
	}
	for range 200 {
		if c.ticks(1, false); !slices.ContainsFunc(c.nodes, func(n *cellNode) bool { return !n.published() }) {
			c.ticks(3, false)
			return
		}
	}
	c.fail("the cluster does not start")
}

// ticks advances the time. Within a tick, messages arrive in any order.
func (c *cell) ticks(count int, clients bool) {
	for range count {
		for _, n := range c.nodes {
			if n.startsIn > 0 {
				if n.startsIn--; n.startsIn == 0 {
					n.start()
				}
			} else if n.up {
				n.tick(clients)
			}
		}
		// The limit ends a tick in which a leader keeps probing a follower that has lost entries.
		for delivered := 0; len(c.inFlight) > 0 && delivered < 100; delivered++ {
			i := c.rng.IntN(len(c.inFlight))
			e := c.inFlight[i]
			if c.inFlight = slices.Delete(c.inFlight, i, i+1); e.to.up {
				e.to.r.Step(e.msg)
				e.to.work()
			}
		}
	}
}

func (n *cellNode) empty() {
	n.install(image{newDisk(n.c.rng, tearing{}, func(string) {}), state.NewMemory()})
	n.ran = false
}

func (n *cellNode) openState() {
	var err error
	n.state, err = state.Open(state.Options{
		Memory: n.table, Cluster: cluster, Member: state.MemberID(n.id), ValueCacheBytes: 1 << 16, Witness: n.witness,
	})
	n.c.must(err)
}

// restore loads a snapshot from before "late".
func (n *cellNode) restore(from lineage.Lineage) {
	n.openState()
	l, err := n.state.Load()
	n.c.must(err)
	defer l.Close()
	n.c.must(l.Continue(from))
	n.c.must(l.Finish(n.c.genesis))
	n.c.must(n.state.Flush())
	n.table = n.table.Crash(0)
}

func (n *cellNode) start() {
	c := n.c
	n.openState()
	if n.state.View().Index == 0 {
		c.must(n.state.Bootstrap(c.genesis))
	}
	var err error
	n.r, err = replica.Open(cellMachine{machine{&n.member}, n}, replica.Options[state.Outcome]{
		ID: n.id, Tick: time.Second, Transport: n,
		Log: replica.LogOptions{Fresh: !n.ran, KeepEntries: 5000, WAL: wal.Options{
			FS: n.disk, Dir: "/log", Identity: [16]byte{15: byte(n.id)}, SegmentBytes: 32 << 10, Salt: c.rng.Uint64,
		}},
		Core:     replica.CoreOptions{Witness: n.witness},
		Accepted: func(o state.Outcome) bool { return o.Refusal == nil },
	})
	c.must(err)
	n.step, n.up, n.ran, n.read, n.write = n.r.Stepper(), true, true, nil, nil
	n.own = lineage.Run{Incarnation: n.r.Incarnation(), Token: c.rng.Uint64() | 1}
	n.history = lineage.ID{1, byte(n.own.Token >> 8), byte(n.own.Token >> 16), byte(n.own.Token >> 24)}
	n.work()
}

// kill ends the process. Its state can still be read, as by recover.
func (n *cellNode) kill() {
	if n.up {
		n.c.must(n.state.Flush())
		n.up, n.table = false, n.table.Crash(0)
		n.disk.endProcess()
	}
}

// work runs the loops of the replica until they are idle.
func (n *cellNode) work() {
	for busy := true; busy; {
		n.step.Round()
		appended, err := n.step.Append()
		n.c.must(err)
		applied, err := n.step.Apply()
		n.c.must(err)
		busy = appended || applied
	}
	if n.read == nil {
		return
	}
	if _, err, done := n.read.Outcome(); done {
		if n.read = nil; err == nil {
			if n.reads++; n.readAfter && n.has("late") {
				n.c.fail("a linearizable read at %v returns an abandoned key", &n.member)
			}
		}
	}
}

func (n *cellNode) tick(clients bool) {
	c, status := n.c, n.r.Status()
	own := state.Run{Member: state.MemberID(n.id), Incarnation: n.own.Incarnation, Token: n.own.Token}
	evidence := failstop.Evidence{
		View: n.state.View(), Own: own, LostLog: status.LostLog, Ahead: status.Ahead, Rejections: n.rejections(),
	}
	if v := evidence.Judge(); v != nil {
		n.verdict = v.Kind
		n.kill()
		return
	}
	if !n.published() && status.Leader != 0 && c.rng.IntN(2) == 0 {
		q := &pb.Member{ID: n.id, Name: fmt.Sprint("m", n.id)}
		state.DescribeRun(q, own, lineage.Lineage{ID: n.history})
		n.propose(state.Publish, q)
	}
	if clients && !n.witness {
		n.serve()
	}
	n.step.Tick()
	n.work()
}

// serve keeps a read and a write in progress.
func (n *cellNode) serve() {
	c := n.c
	if n.has("late") && n.has("stray") {
		c.fail("%v has a mixture of two histories", &n.member)
	}
	if n.read == nil {
		n.read, n.readAfter = n.step.Barrier(), c.strayed
	}
	if n.write != nil {
		_, err, done := n.write.Outcome()
		if c.strayed = c.strayed || done && err == nil && n.has("stray"); !done {
			return
		}
	}
	if n.write = nil; c.rng.IntN(8) == 0 {
		put := &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("stray")}}
		n.write = n.propose(state.Txn, &pb.TxnRequest{
			Compare: []*pb.Compare{{Key: []byte("late"), TargetUnion: &pb.Compare_Version{}}},
			Success: []*pb.RequestOp{{Request: put}},
		})
	}
}

func (n *cellNode) propose(kind state.Kind, request proto.Message) *replica.Call[state.Outcome] {
	command, err := state.Command{Kind: kind, Principal: state.Cluster, Request: request}.Append(nil)
	n.c.must(err)
	return n.step.Propose(command)
}

func (n *cellNode) published() bool {
	return n.up && n.state.View().Run(state.MemberID(n.id)).Token == n.own.Token
}

func (n *cellNode) has(key string) bool {
	return !n.witness && strings.Contains(readView(&n.member, newRange([]byte(key), nil)), key)
}

func (n *cellNode) copy() lineage.Copy {
	v := n.state.View()
	return lineage.Copy{Lineage: v.Lineage, Revision: int64(v.Revision), Term: uint64(v.Term), Index: uint64(v.Index)}
}

// check returns why this machine rejects another one.
func (n *cellNode) check(other *cellNode) lineage.Rejection {
	v := n.state.View()
	recorded := v.Run(state.MemberID(other.id))
	return v.Lineage.Check(other.state.View().Lineage, other.own,
		lineage.Run{Incarnation: recorded.Incarnation, Token: recorded.Token})
}

// dial connects to a running machine as package peer does. If that fails, the result may be evidence.
func (n *cellNode) dial(to *cellNode) (evidence failstop.Rejection, connected bool) {
	reason := to.check(n)
	if original := n.c.nodes[n.id-1]; reason == 0 && original.up {
		probe := func() (lineage.Run, bool) { return original.own, true }
		_, reason = lineage.CheckClone(n.own, []lineage.Run{original.own}, probe)
	}
	if reason != 0 {
		return failstop.Rejection{Reason: reason}, false
	}
	if reason = n.check(to); reason == lineage.Outdated && to.r.Status().Leader != 0 {
		return failstop.Rejection{Reason: reason, Reversed: true}, false
	}
	return failstop.Rejection{}, reason == 0
}

func (n *cellNode) rejections() map[uint64]failstop.Rejection {
	all := map[uint64]failstop.Rejection{}
	for _, to := range n.c.nodes[:len(n.c.genesis.Members)] {
		if to.id != n.id && to.up {
			if evidence, _ := n.dial(to); evidence.Reason != 0 {
				all[to.id] = evidence
			}
		}
	}
	return all
}

// Send implements replica.Transport.
func (n *cellNode) Send(messages []*raftpb.Message) {
	for _, msg := range messages {
		to, connected := n.c.nodes[msg.GetTo()-1], false
		if to.up {
			_, connected = n.dial(to)
		}
		if connected {
			n.c.inFlight = append(n.c.inFlight, envelope{to, proto.Clone(msg).(*raftpb.Message)})
		}
	}
}

// cellMachine applies entries without an oracle. The logs keep all entries, so there are no snapshots.
type cellMachine struct {
	machine
	n *cellNode
}

func (a cellMachine) Apply(entries []replica.Entry) ([]state.Outcome, error) {
	var batch []state.Entry
	for _, e := range entries {
		batch = append(batch, state.Entry{
			Index: state.Index(e.Index), Term: state.Term(e.Term),
			Commands: e.Commands, Configuration: e.Configuration, NeedsOutcomes: e.NeedsResults,
		})
	}
	return a.n.state.Apply(batch)
}
