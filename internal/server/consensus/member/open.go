package member

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"os"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/monitoring/latency"
	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/monitoring/tracing"
	"github.com/kvorum/kvorum/internal/server/consensus/leader"
	"github.com/kvorum/kvorum/internal/server/consensus/peer"
	"github.com/kvorum/kvorum/internal/server/consensus/replica"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/server/storage/watch"
)

// Options are the options of a member and of the packages that it consists of. Open
// completes the latter: it sets identities, file systems and callbacks.
type Options struct {
	FS       vfs.FS // may be in memory, so that tests can simulate a power loss
	Cluster  uint64
	ID       uint64
	Fresh    bool             // the member has never run
	Genesis  state.Genesis    // initial state when bootstrapping; empty for a joining member, which receives a snapshot
	Others   []state.Member   // members of the cluster being joined, used until the first data arrives
	ForceNew bool             // remove all other members from the cluster
	Expected ExpectedIdentity // Open refuses the data of another member
	Witness  bool             // the member votes, and has no data: see witness.go

	// ReplicaStaleness makes the member a read replica, which serves for that long after it was last known to be up to
	// date. It is unrelated to the field Replica.
	ReplicaStaleness time.Duration

	// Dir is the data directory. If it is set, the member stops writing when that is deleted or replaced.
	Dir string

	// OldData returns the paths of data that the member no longer uses, which a scrub reports. Default: none.
	OldData func() ([]string, error)

	// AdjustReserve is called when the disk has no space left, and when it has enough again. It may delete or create a
	// file that reserves space. Default: none.
	AdjustReserve func()

	// Restored means that the table exists although the member may be Fresh.
	Restored bool

	// Check may refuse the data before Open changes it. Default: none.
	Check func(*state.View) error

	// MayForce receives the stored membership, and returns whether ForceNew may take effect. Default: yes.
	MayForce func([]state.Member) bool

	State        state.Options
	Replica      replica.Options[state.Outcome] // configures the Raft driver; unrelated to read replicas
	Peers        *peer.Options                  // nil: no other members
	PeerListener net.Listener                   // accepts connections from other members
	Watch        watch.Options

	FlushEntries uint64        // applied entries after which the table is made durable
	SweepBatch   int           // revisions removed in one step after a compaction
	SweepRest    time.Duration // pause between these steps
	SlowApply    time.Duration // duration beyond which an apply is logged

	CorruptCheck     time.Duration     // interval between comparisons of all keys; 0: none
	CompactHashCheck time.Duration     // interval between comparisons of the keys after a compaction; 0: none
	Compaction       leader.Compaction // automatic compaction; the zero value keeps all history

	Autopilot  leader.AutopilotSettings // see SetAutopilot
	HoldFormat bool                     // see SetHoldFormat
	// Spare makes this member, if it is a learner, replace a voter that has been unreachable for
	// that long. Zero disables replacement.
	Spare    time.Duration
	Priority int // leadership returns to the voter with the highest priority

	Metrics *metric.Registry  // default: not exported
	Latency *latency.Recorder // default: none
	Tracer  *tracing.Tracer   // default: none
	Log     *slog.Logger

	flushInterval, recentAge, stopTimeout time.Duration // for tests; default: the constants
}

// flushBytes is how many bytes of commands may be applied before the table is
// made durable. It limits the size of the log, and how much of it a restart
// replays.
const flushBytes = 32 << 20

const (
	keepBytes     = 16 << 20 // applied entries kept in the log for followers that are behind
	segmentBytes  = 16 << 20 // small, so that the log can be truncated soon
	memtableBytes = 16 << 20
	historyBytes  = 24 << 20
)

// Open opens a member. The caller must call Run or Close. If the table fails, in
// Open or later, its goroutines never return, and the process has to end.
func Open(o Options) (*Member, error) {
	var m *Member
	failed := make(tableFailure, 1)
	err := failed.run(func() (err error) {
		m, err = open(o, failed)
		return err
	})
	if err != nil {
		return nil, err
	}
	return m, nil
}

func open(o Options, failed tableFailure) (_ *Member, err error) {
	if err := o.checkLogExists(); err != nil {
		return nil, err
	}
	storage := newStorage(&o, failed)
	machine, err := o.openTable(storage)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, machine.Close())
		}
	}()
	if index, _ := machine.Applied(); index == 0 && o.Fresh && o.Genesis.Cluster != 0 {
		if err := machine.Bootstrap(o.Genesis); err != nil {
			return nil, err
		}
	}
	if v := machine.View(); o.Fresh && o.Restored {
		if continued, ok := v.Lineage.Etcd(); ok && uint64(v.Index) == continued.GenesisIndex() {
			o.Replica.Log.GenesisTerm = uint64(v.Term)
		}
	}
	if err := o.Expected.check(o.ID, machine.View()); err != nil {
		return nil, err
	}
	if err := checkWitness(machine.View(), state.MemberID(o.ID), o.Witness); err != nil {
		return nil, err
	}
	if o.Check != nil {
		if err := o.Check(machine.View()); err != nil {
			return nil, err
		}
	}
	if o.ForceNew && o.MayForce != nil {
		o.ForceNew = o.MayForce(machine.View().Members())
	}

	storage.machine = machine
	m := wire(o, storage)
	if err := m.openReplica(); err != nil {
		return nil, err
	}
	m.identity.storeLineage() // earlier versions did not write the file
	// The replica has restored the snapshot that the log depends on, if any. Raft knows nothing of the others.
	err = m.snapshots.received.drop(machine, math.MaxUint64)
	if err == nil && o.Peers != nil {
		err = m.openPeers()
	}
	if err == nil {
		err = storage.watchDirectory(&o)
	}
	if err != nil {
		ended, cancel := context.WithCancel(context.Background())
		cancel()
		return nil, errors.Join(err, m.replica.Run(ended))
	}
	return m, nil
}

func (o *Options) stateOptions(fs vfs.FS, failed tableFailure) state.Options {
	s := o.State
	s.FS = tableFS{fs, failed}
	s.Cluster, s.Member = state.ClusterID(o.Cluster), state.MemberID(o.ID)
	s.MemtableBytes = cmp.Or(s.MemtableBytes, memtableBytes)
	s.HistoryCacheBytes = historyBytes
	if o.Witness {
		limitState(&s)
	}
	s.Metrics = o.Metrics
	s.Log = func(line string) { o.Log.Debug(line) }
	s.Broken = func(err error) { failed.report(tableError(s.Dir, err)) }
	return s
}

func (o *Options) logOptions() replica.LogOptions {
	l := o.Replica.Log
	l.WAL.Identity, l.WAL.FS = logIdentity(o.Cluster, o.ID), o.FS
	l.WAL.SegmentBytes, l.KeepBytes = cmp.Or(l.WAL.SegmentBytes, segmentBytes), cmp.Or(l.KeepBytes, keepBytes)
	l.Fresh, l.Committed = o.Fresh, replica.RecordedCommit(l.WAL)
	return l
}

func (m *Member) replicaOptions() replica.Options[state.Outcome] {
	o, r := &m.o, m.o.Replica
	r.ID, r.Log = o.ID, o.logOptions()
	r.Log.WAL.FS, r.Log.WAL.Metrics = guardedFS{o.FS, m.storage.lost}, o.Metrics
	if o.Witness {
		limitReplica(&r)
		if disk, err := o.FS.GetDiskUsage(o.FS.PathDir(r.Log.WAL.Dir)); err == nil && disk.TotalBytes > 0 {
			r.Log.KeepOnDisk = int64(min(witnessLogBytes, disk.TotalBytes/4*3)) // Nothing else frees a witness's disk.
		}
	}
	r.Core.Supported, r.Core.Traits = state.Supported, m.handover.Traits
	r.Transport, r.Connected = m.transport, m.connected
	r.ForceNew = forceNewCommands(o.ForceNew)
	r.LeadershipChanged = func(term uint64) { m.leadership.SetTerm(state.Term(term)) }
	r.Accepted = accepted
	r.Metrics, r.Latency, r.Logger = o.Metrics, o.Latency, o.Log
	return r
}

// historyPauseFactor, divided by the number of processors, is the pause of a watch that reads old
// history, as a multiple of the reading time. Sending takes as long as reading, so
// with two processors one watch uses a tenth of a processor.
const historyPauseFactor = 40

// tableError adds to an error of the table what the operator can do.
func tableError(dir string, err error) error {
	if errors.As(err, new(state.NewerFormatError)) || errors.Is(err, os.ErrPermission) { // the data is intact
		return fmt.Errorf("read the stored data in %s: %w", dir, err)
	}
	return fmt.Errorf("read the stored data in %s: %w: restore the correct files, or %s", dir, err, rejoinAdvice)
}

// forceNewCommands returns a function that encodes the command for each membership change made by --force-new-cluster.
// It returns nil unless forceNew is set.
func forceNewCommands(forceNew bool) func(replica.MemberChange) []byte {
	if !forceNew {
		return nil
	}
	return func(c replica.MemberChange) []byte {
		command := state.Command{Kind: state.MemberPromote, Request: &pb.MemberPromoteRequest{ID: c.Member}}
		if c.Remove {
			command = state.Command{Kind: state.MemberRemove, Request: &pb.MemberRemoveRequest{ID: c.Member}}
		}
		command.Principal = state.Cluster
		encoded, err := command.Append(nil)
		if err != nil {
			panic(fmt.Sprintf("member: encode a membership change: %v", err))
		}
		return encoded
	}
}

// Genesis returns the initial state of a cluster.
func Genesis(cluster uint64, members []state.Member) state.Genesis {
	var voters, learners []uint64
	for _, m := range members {
		if m.Learner {
			learners = append(learners, uint64(m.ID))
		} else {
			voters = append(voters, uint64(m.ID))
		}
	}
	configuration, err := proto.MarshalOptions{Deterministic: true}.Marshal(&raftpb.ConfState{Voters: voters, Learners: learners})
	if err != nil {
		panic(fmt.Sprintf("member: encode the initial membership: %v", err))
	}
	return state.Genesis{Cluster: state.ClusterID(cluster), Members: members, Configuration: configuration, Index: 1, Term: 1}
}
