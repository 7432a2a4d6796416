package replica

import (
	"cmp"
	"encoding/binary"
	"errors"
	"log/slog"
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/server/consensus/successor"
)

// CoreOptions are the options of a Core. ID, Incarnation and Storage have no
// default.
type CoreOptions struct {
	ID          uint64
	Incarnation uint64 // identifies this run; a member never reuses one
	Storage     raft.Storage
	Applied     uint64 // index that the state machine holds durably

	ElectionTicks  int // default 10
	HeartbeatTicks int // default 1
	RetryTicks     int // ticks before an unanswered ReadIndex request is resent; default 5

	MessageBytes  uint64 // maximum size of the entries in one message; default 1 MiB
	InflightBytes uint64 // maximum size of unacknowledged entries per follower; default 64 MiB
	Inflight      int    // maximum number of unacknowledged messages per follower; default 512
	ApplyBytes    uint64 // maximum size of the entries waiting in the apply loop; default 64 MiB
	PendingBytes  uint64 // maximum size of a leader's uncommitted entries; default 256 MiB

	// Supported reports whether the state machine can apply a command. Entries from
	// other members are checked before they enter the log, so that none of them
	// can stop this member. Default: all commands are supported.
	Supported func(command []byte) bool

	Witness   bool         // this member has the log, but no data: see witness.go
	NoPreVote bool         // disable raft's pre-vote phase
	Logger    *slog.Logger // default: none

	// NoSuspicion makes followers wait for the whole election timeout when their leader is silent.
	NoSuspicion bool

	// Traits returns what is known of a voter for the choice of a successor. It must not block.
	// Default: nothing.
	Traits func(id uint64) successor.Traits

	// From Options.
	campaignEarly bool
	campaignFirst bool
	connected     func(id uint64) bool

	// differsFromDropped is the log's method of that name. It may be nil.
	differsFromDropped func(*pb.Entry) bool
}

// Core is the deterministic part of a member, a step function around raft's
// RawNode: its methods take input, and Work returns what has to be done. It
// starts no goroutine, does no I/O and measures time in calls of Tick, so a
// whole cluster of cores can run in one goroutine. The only randomness is raft's
// own: it draws election timeouts from crypto/rand.Reader.
//
// Invariants:
//
//	C1: work of one kind is returned in the order in which it has to be done.
//	C2: the index that answers a read round is at least the cluster's commit
//	    index when ReadIndex opened the round. Each request has an id that is
//	    never used again, and its response counts only for its round and in its term.
//	C3: a batch that Propose refused is in no log and never will be.
//	C4: a batch is appended only in the term in which it was proposed. If an
//	    entry of a later term is applied before the batch, the batch can never
//	    commit and may be proposed again.
//	C5: no message is sent before the state that it depends on is durable.
type Core struct {
	o    CoreOptions // immutable after NewCore
	node *raft.RawNode
	work Work   // what the next call of Work returns
	tick uint64 // counts the calls of Tick from 1, so that 0 can mean "never"

	// These are copied from each raft.Ready, so they describe the cluster as the
	// work returned so far does. Raft itself may already be ahead of them.
	role    raft.StateType
	lead    uint64 // 0 while no leader is known
	term    uint64
	members *pb.ConfState

	// Positions in the log, in this order:
	//
	//	applied <= applying <= commit <= lastIndex
	//
	// Entries up to applied are in the state machine. Those up to applying, which only
	// raft stores, were returned as work for the apply loop. Those up to commit are
	// synced on a quorum and never change. Those after it may be replaced by a new
	// leader, and need not be synced here.
	applied   uint64
	commit    uint64
	lastIndex uint64
	lastTerm  uint64 // term of the entry at lastIndex

	// Indexes of single entries, 0 if there is none.
	snapshotIndex   uint64 // The newest snapshot that raft has accepted ends here.
	confChangeIndex uint64 // The newest membership change in the log. Raft refuses another one until it is applied.
	removalIndex    uint64 // The membership change in the log that removes this member.
	replicated      uint64 // Every member has the entries up to here; see replicated.go.
	termStart       uint64 // The first entry of the current term, while this member leads. It answers no reads before that is committed.

	// Messages from other members that raft cannot process yet. Their senders would
	// not notice the loss, or only late.
	heldReads     []*pb.Message // Reads that wait until an entry of this term is committed.
	heldProposals []*pb.Message // Proposals that wait until raft accepts proposals again.
	heldBytes     int           // The size of heldProposals.

	lastBatch         uint64      // The number of the last batch that raft has accepted.
	appendsInFlight   int         // How many appends were returned and are not done, with and without entries.
	appending         []appending // The appends of entries in flight, the oldest first.
	diskTick          uint64      // When the disk began to work on the oldest append in flight.
	heartbeatRead     uint64      // The number of the newest read request that a heartbeat of this term carried.
	dropped           uint64      // How many messages were not acceptable.
	aheadLogged       uint64      // The last term in which checkAcknowledgement has named a follower.
	unsupportedLogged bool        // canAppend has logged an entry that this version cannot apply.

	election election
	reads    reads
	notices  commitNotices
	mismatch mismatch

	commands [][]byte // Reused to decode the entries of other members.
	frame    []byte   // Reused to encode batches while leading, because raft copies them then.
}

// Work is what has to be done for a core. Messages may be sent at once. Appends
// must be done in order, with a call of AppendDone after each; Applies likewise,
// with ApplyDone. The two may overtake each other.
type Work struct {
	Messages []*pb.Message
	Appends  []*pb.Message
	Applies  []*pb.Message
	Reads    []ReadDone
}

// Change is a membership change that an applied entry contained.
type Change struct {
	Index  uint64
	Change *pb.ConfChangeV2
}

var (
	errDropped     = errors.New("replica: no leader to propose to")
	errUnsupported = errors.New("it contains a command that this version does not support: install the version that the other members run")
	errBusy        = errors.New("replica: another membership change is in progress")
)

func (o CoreOptions) withDefaults() CoreOptions {
	o.ElectionTicks = cmp.Or(o.ElectionTicks, 10)
	o.HeartbeatTicks = cmp.Or(o.HeartbeatTicks, 1)
	o.RetryTicks = cmp.Or(o.RetryTicks, 5)
	o.Inflight = cmp.Or(o.Inflight, 512)
	o.MessageBytes = cmp.Or(o.MessageBytes, 1<<20)
	o.InflightBytes = cmp.Or(o.InflightBytes, 64<<20)
	o.ApplyBytes = cmp.Or(o.ApplyBytes, 64<<20)
	o.PendingBytes = cmp.Or(o.PendingBytes, 256<<20)
	if o.Supported == nil {
		o.Supported = func([]byte) bool { return true }
	}
	if o.Traits == nil {
		o.Traits = func(uint64) successor.Traits { return successor.Traits{} }
	}
	return o
}

// NewCore returns a core that continues at the end of its storage.
func NewCore(o CoreOptions) (*Core, error) {
	o = o.withDefaults()
	_, members, err := o.Storage.InitialState()
	if err != nil {
		return nil, err
	}
	if o.Witness {
		o.Storage, o.NoPreVote = withoutSnapshots{o.Storage}, false
	}
	config := raft.Config{
		ID:                        o.ID,
		ElectionTick:              o.ElectionTicks,
		HeartbeatTick:             o.HeartbeatTicks,
		Storage:                   o.Storage,
		Applied:                   o.Applied,
		AsyncStorageWrites:        true,
		MaxSizePerMsg:             o.MessageBytes,
		MaxCommittedSizePerReady:  o.ApplyBytes,
		MaxUncommittedEntriesSize: o.PendingBytes,
		MaxInflightMsgs:           o.Inflight,
		MaxInflightBytes:          max(o.InflightBytes, o.MessageBytes),
		CheckQuorum:               true,
		PreVote:                   !o.NoPreVote,
		StepDownOnRemoval:         false, // see election.maybeTransfer
		Logger:                    raftLogger{o.Logger},
	}
	node, err := raft.NewRawNode(&config)
	if err != nil {
		return nil, err
	}
	c := &Core{o: o, node: node, tick: 1, members: members, applied: o.Applied}
	c.election.c = c
	status := node.BasicStatus()
	c.term, c.commit = status.GetTerm(), status.GetCommit()
	if c.lastIndex, err = o.Storage.LastIndex(); err != nil {
		return nil, err
	}
	if c.lastTerm, err = o.Storage.Term(c.lastIndex); err != nil {
		return nil, err
	}
	return c, c.findRemoval()
}

// Tick advances the time by one tick.
func (c *Core) Tick() {
	c.tick++
	c.election.tick()
	c.tickReads()
	c.tickCommitNotices()
	c.tickReplicated()
}

// isOnlyVoter reports whether this member is the only voter.
func (c *Core) isOnlyVoter() bool { return isOnlyVoter(c.members, c.o.ID) }

func isOnlyVoter(members *pb.ConfState, id uint64) bool {
	return len(members.GetVoters()) == 1 && members.Voters[0] == id && len(members.GetVotersOutgoing()) == 0
}

// isVoter reports whether this member is a voter.
func (c *Core) isVoter() bool {
	return slices.Contains(c.members.GetVoters(), c.o.ID) || slices.Contains(c.members.GetVotersOutgoing(), c.o.ID)
}

// Campaign starts an election.
func (c *Core) Campaign() { _ = c.node.Campaign() }

// TransferLeader starts a transfer of leadership to a voter. Status shows its
// progress.
func (c *Core) TransferLeader(to uint64) { c.node.TransferLeader(to) }

// ReportUnreachable reports that messages to a member were lost.
func (c *Core) ReportUnreachable(id uint64) { c.node.ReportUnreachable(id) }

// ReportSnapshot reports whether a snapshot was sent to a member.
func (c *Core) ReportSnapshot(id uint64, ok bool) {
	status := raft.SnapshotFinish
	if !ok {
		status = raft.SnapshotFailure
	}
	c.node.ReportSnapshot(id, status)
}

// Awaited returns the last entry that no follower needs: the entries after it have yet
// to be sent, some of them after a snapshot. Followers that are not connected or need
// older entries than the log has do not count, because they will need a snapshot. One that
// is receiving a snapshot counts even while it is not connected: the transport continues the
// snapshot, or reports that it has failed.
func (c *Core) Awaited(connected func(id uint64) bool) uint64 {
	awaited := c.lastIndex
	first, err := c.o.Storage.FirstIndex()
	if err != nil || c.role != raft.StateLeader {
		return awaited
	}
	c.node.WithProgress(func(id uint64, _ raft.ProgressType, p tracker.Progress) {
		next := p.Next // also after a snapshot that is being sent
		if p.State == tracker.StateReplicate {
			next = p.Match + 1
		}
		needsEntries := id != c.o.ID && next >= first && next <= awaited
		if needsEntries && (p.State == tracker.StateSnapshot || connected(id)) {
			awaited = next - 1
		}
	})
	return awaited
}

// Step processes a message from another member. Raft tolerates lost messages, so
// a message that is not acceptable is dropped.
func (c *Core) Step(m *pb.Message) {
	if !c.acceptable(m) {
		c.dropped++
		return
	}
	if !c.election.receive(m) {
		return
	}
	if m.GetType() == pb.MsgProp {
		c.stepProposal(m)
		return
	}
	if m.GetType() == pb.MsgReadIndex {
		c.stepRead(m)
		return
	}
	if t := m.GetType(); (t == pb.MsgVote || t == pb.MsgPreVote) && c.mustGrantVote(m) {
		m = proto.Clone(m).(*pb.Message)
		m.LogTerm = proto.Uint64(c.node.BasicStatus().GetTerm() + 1) // newer than any entry here
	}
	c.receiveReplicated(m)
	_ = c.node.Step(m)
	if c.o.Witness {
		c.election.stepWitness(m)
	}
	if m.GetType() == pb.MsgSnap {
		c.drain() // ApplyDone must know whether raft has accepted it
	}
}

// isMember reports whether a member is a voter or a learner.
func (c *Core) isMember(id uint64) bool {
	m := c.members
	return slices.Contains(m.GetVoters(), id) || slices.Contains(m.GetLearners(), id) ||
		slices.Contains(m.GetVotersOutgoing(), id) || slices.Contains(m.GetLearnersNext(), id)
}

// stepProposal processes a proposal from another member if this member leads in
// the term that the proposal names. Raft refuses proposals while it transfers
// leadership, has too many uncommitted entries, or changes the membership. They
// are held until it accepts them, because the sender would not notice the loss.
func (c *Core) stepProposal(m *pb.Message) {
	changes := m.Entries[0].GetType() != pb.EntryNormal
	if changes {
		c.drain() // ConfChangePending must include the changes proposed just before
	}
	status := c.node.BasicStatus()
	if status.RaftState != raft.StateLeader || status.GetTerm() != m.GetLogTerm() || c.o.Witness {
		return
	}
	if (changes && c.ConfChangePending()) || c.node.Step(m) != nil {
		const heldMax, heldBytesMax = 1 << 16, 64 << 20
		if len(c.heldProposals) < heldMax && c.heldBytes < heldBytesMax {
			c.heldProposals = append(c.heldProposals, m)
			c.heldBytes += len(m.Entries[0].Data)
		}
	}
}

// retryProposals processes the held proposals again.
func (c *Core) retryProposals() {
	held := c.heldProposals
	c.heldProposals, c.heldBytes = nil, 0
	for _, m := range held {
		c.stepProposal(m)
	}
}

// Propose encodes commands as a batch and proposes it. It returns the batch's id
// and the term of the proposal. An error means that the batch is in no log (C3),
// so the same commands may be proposed again.
func (c *Core) Propose(commands [][]byte) (id BatchID, term uint64, err error) {
	id = BatchID{c.o.ID, c.o.Incarnation, c.lastBatch + 1}
	b := c.frame[:0]
	if c.role != raft.StateLeader {
		b = nil // it becomes part of a message
	}
	b = appendFrame(b, id, len(commands))
	for _, command := range commands {
		b = appendCommand(b, command)
	}
	if c.role == raft.StateLeader && cap(b) <= 4<<20 {
		c.frame = b
	}
	if _, term, err = c.propose(&pb.Entry{Data: b}); err != nil {
		return BatchID{}, 0, err
	}
	c.lastBatch++
	return id, term, nil
}

// propose passes an entry to raft and returns the entry that raft has taken,
// which may be an empty one instead, and the term.
func (c *Core) propose(e *pb.Entry) (taken *pb.Entry, term uint64, err error) {
	term = c.node.BasicStatus().GetTerm()
	// Raft does not use LogTerm of a MsgProp, and forwards it unchanged (C4).
	m := &pb.Message{Type: pb.MsgProp.Enum(), From: &c.o.ID, LogTerm: &term, Entries: []*pb.Entry{e}}
	if err := c.node.Step(m); err != nil {
		return nil, 0, errDropped
	}
	return m.Entries[0], term, nil
}

// Configure proposes a membership change, together with the command in its
// context, as Propose does.
func (c *Core) Configure(change *pb.ConfChangeV2) (id BatchID, term uint64, err error) {
	id = BatchID{c.o.ID, c.o.Incarnation, c.lastBatch + 1}
	change = proto.Clone(change).(*pb.ConfChangeV2)
	change.Context = appendCommand(appendFrame(nil, id, 1), change.Context)
	data, err := proto.Marshal(change)
	if err != nil {
		return BatchID{}, 0, err
	}
	taken, term, err := c.propose(&pb.Entry{Type: pb.EntryConfChangeV2.Enum(), Data: data})
	if err != nil {
		return BatchID{}, 0, err
	}
	if taken.GetType() == pb.EntryNormal {
		return BatchID{}, 0, errBusy // raft has replaced it by an empty entry
	}
	c.lastBatch++
	return id, term, nil
}

// AppendDone reports that the oldest append is durable, and that a snapshot in it
// is restored. Its responses to other members may be sent before or after.
func (c *Core) AppendDone(m *pb.Message) {
	c.appendsInFlight--
	c.diskTick = c.tick
	if len(m.Entries) > 0 {
		c.appending = c.appending[1:]
	}
	if slices.ContainsFunc(m.Responses, isVoteRequest) {
		c.election.voteWrites--
	}
	for _, response := range m.Responses {
		if response.GetTo() == c.o.ID {
			_ = c.node.Step(response)
		}
	}
	if s := m.GetSnapshot(); !raft.IsEmptySnap(s) {
		c.applied = max(c.applied, s.GetMetadata().GetIndex())
	}
}

// ApplyDone reports that the oldest entries to apply are applied, and which
// membership changes they contained.
func (c *Core) ApplyDone(m *pb.Message, changes []Change) {
	// This comes before the responses: raft takes the current membership for the
	// one that the applied entries have produced.
	for _, change := range changes {
		if change.Index <= c.snapshotIndex {
			continue // the snapshot contains it
		}
		c.members = c.node.ApplyConfChange(change.Change)
	}
	for _, response := range m.Responses {
		_ = c.node.Step(response)
	}
	c.applied = m.Entries[len(m.Entries)-1].GetIndex()
}

// EntryAppendsInFlight returns how many appends of entries are not done.
func (c *Core) EntryAppendsInFlight() int { return len(c.appending) }

// Transferee returns the member to which leadership is being transferred, or 0.
func (c *Core) Transferee() uint64 { return c.node.BasicStatus().LeadTransferee }

// ConfChangePending reports whether raft would refuse a membership change now. It
// allows one at a time: the last one in the log must be applied first, and a new
// leader must have applied all entries of earlier terms.
func (c *Core) ConfChangePending() bool {
	earlierTermsUnapplied := c.termStart == 0 || c.applied+1 < c.termStart
	joint := len(c.members.GetVotersOutgoing()) > 0
	return c.confChangeIndex > c.applied || joint || (c.role == raft.StateLeader && earlierTermsUnapplied)
}

// CanPropose reports whether a leader is known that accepts proposals.
func (c *Core) CanPropose() bool {
	return c.lead != raft.None && !(c.o.Witness && c.lead == c.o.ID)
}

// Work sets w to what has to be done since the last call, and reuses the slices
// that w held before.
func (c *Core) Work(w *Work) {
	if len(c.heldProposals) > 0 && c.Transferee() == raft.None {
		c.retryProposals()
	}
	c.drain()
	*w, c.work = c.work, Work{w.Messages[:0], w.Appends[:0], w.Applies[:0], w.Reads[:0]}
}

func (c *Core) drain() {
	for c.node.HasReady() {
		c.handleReady(&c.work, c.node.Ready())
	}
}

func (c *Core) handleReady(w *Work, ready raft.Ready) {
	leaderChanged := false
	if ready.HardState != nil {
		if ready.GetTerm() != c.term {
			c.term, c.termStart, c.heartbeatRead, leaderChanged = ready.GetTerm(), 0, 0, true
		}
		c.commit = ready.GetCommit()
	}
	if ready.SoftState != nil {
		leaderChanged = leaderChanged || ready.Lead != c.lead
		c.lead, c.role = ready.Lead, ready.RaftState
	}
	if leaderChanged {
		c.election.leaderChanged()
	}
	for _, m := range deferVoteRequests(ready.Messages) {
		switch m.GetTo() {
		case raft.LocalAppendThread:
			if !c.notices.absorb(m) {
				c.startAppend(m)
			}
		case raft.LocalApplyThread:
			w.Applies = append(w.Applies, m)
		default:
			c.sendReplicated(m)
			if m.GetType() == pb.MsgHeartbeat && len(m.Context) > 0 {
				c.heartbeatRead = binary.LittleEndian.Uint64(m.Context)
			}
			if m.GetType() == pb.MsgHeartbeatResp {
				c.noteDiskWait(m)
			}
			w.Messages = append(w.Messages, m)
		}
	}
	for _, s := range ready.ReadStates {
		c.finishRounds(s)
	}
	c.retryReads(leaderChanged)
}

// startAppend adds an append to the work, and updates what the core knows of the log.
func (c *Core) startAppend(m *pb.Message) {
	c.work.Appends = append(c.work.Appends, m)
	if c.appendsInFlight++; c.appendsInFlight == 1 {
		c.diskTick = c.tick
	}
	if slices.ContainsFunc(m.Responses, isVoteRequest) {
		c.election.voteWrites++
	}
	if s := m.GetSnapshot(); !raft.IsEmptySnap(s) {
		c.members, c.snapshotIndex = s.GetMetadata().GetConfState(), s.GetMetadata().GetIndex()
		c.lastIndex, c.lastTerm = c.snapshotIndex, s.GetMetadata().GetTerm()
	}
	if len(m.Entries) == 0 {
		return
	}
	last := m.Entries[len(m.Entries)-1]
	c.appending = append(c.appending, appending{tick: c.tick, last: last.GetIndex()})
	c.lastIndex, c.lastTerm = last.GetIndex(), last.GetTerm()
	if last := c.noteConfChanges(m.Entries); last != 0 {
		c.confChangeIndex = last
	}
	if c.termStart == 0 && c.role == raft.StateLeader {
		// Only the leader appends entries of its term, so the first one is its own.
		i := slices.IndexFunc(m.Entries, func(e *pb.Entry) bool { return e.GetTerm() == c.term })
		if i >= 0 {
			c.termStart = m.Entries[i].GetIndex()
		}
	}
}
