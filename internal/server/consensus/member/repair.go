package member

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/server/consensus/peer"
	"github.com/kvorum/kvorum/internal/server/consensus/replica"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/buildinfo"
	"github.com/kvorum/kvorum/internal/system/durable"
	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/system/shell"
)

// A member's votes and acknowledged entries are in its log, not in its table. So a member with an
// intact log may replace its table by that of any other member which the log can continue, provided
// that both are of the same lineage. It does so before it starts raft, and until then it is like a
// member that is down.
//
// A repair keeps no state. After a crash at any step the table is still damaged, missing or behind
// the log, and the next start repairs it again.

// Suffixes of directories beside that of the table.
const (
	copySuffix    = ".new"     // the copy, until it is complete
	damagedSuffix = ".damaged" // the table that the last repair has replaced
)

// A repair ends when it has found no member to copy from for repairTimeouts election timeouts, but
// not before the other members have had time to connect.
const (
	repairTimeouts = 10
	repairWaitMin  = 6 * time.Second
)

var errOnlyMember = errors.New("this is the only member")

// damagedTable is the error of a start with a table that a repair could replace.
type damagedTable struct {
	dir  string
	err  error
	view *state.View // nil: the table cannot be loaded
}

func (d *damagedTable) Error() string   { return tableError(d.dir, d.err).Error() }
func (d *damagedTable) Unwrap() []error { return []error{ErrTableDamaged, d.err} }

// OpenOrRepair is like Open, but first replaces a damaged table by that of another member. The other
// members connect to this one; if they cannot, it finds them through the initial members
// and o.Others.
func OpenOrRepair(ctx context.Context, o Options, initialMembers []state.Member) (*Member, error) {
	unregisterMetrics := o.Metrics.Checkpoint()
	m, err := Open(o)
	var damaged *damagedTable
	if errors.As(err, &damaged) && o.Peers != nil {
		r := repair{o: &o, damaged: damaged, failed: make(tableFailure, 1), reasons: map[uint64]error{}}
		switch repairErr := r.failed.run(func() error { return r.run(ctx, initialMembers) }); {
		case repairErr == nil:
			unregisterMetrics()
			m, err = Open(o)
		case ctx.Err() != nil:
			return nil, ctx.Err()
		case errors.Is(repairErr, errOnlyMember):
			err = fmt.Errorf("%w: read %s: %w; %w: restore the correct files, or restore a backup",
				ErrTableDamaged, damaged.dir, damaged.err, errOnlyMember)
		default:
			err = fmt.Errorf("%w. It was not repaired automatically, because %w", err, repairErr)
		}
	}
	salvageable := (errors.Is(err, ErrTableDamaged) || errors.Is(err, errLogLost)) && !replica.LogDamaged(err) // see damagedLog
	if salvageable && !o.Fresh && !errors.Is(err, errOnlyMember) {
		err = fmt.Errorf("%w. In a cluster, 'kvorum rejoin --help' describes how to replace this member", err)
	}
	if salvageable && !o.Witness && !o.Fresh {
		err = fmt.Errorf("%w. To save what can be read, run: kvorum recover %s --data-dir NEW-DIRECTORY", err,
			shell.Quote(o.Dir))
	}
	return m, err
}

type repair struct {
	o       *Options
	damaged *damagedTable
	failed  tableFailure
	log     replica.LogSummary
	lineage lineage.Lineage // The lineage of the log. Its ID is zero if it is unknown.
	peers   *peer.Peers
	reasons map[uint64]error // why members could not help
	budget  diskBudget

	// interrupted means that the table is not damaged: a crash has interrupted the restore of a snapshot.
	interrupted bool
}

func (r *repair) run(ctx context.Context, initialMembers []state.Member) (err error) {
	o := r.o
	r.budget.fs, r.budget.dir = o.FS, o.FS.PathDir(o.State.Dir)
	if r.log, err = replica.InspectLog(o.logOptions()); err != nil {
		return fmt.Errorf("the log cannot be used either: %w", err)
	}
	if r.alone() {
		return errOnlyMember
	}
	if r.lineage = lineageFile(o.logOptions().WAL).read(); r.lineage.ID.IsZero() && r.damaged.view != nil {
		r.lineage = r.damaged.view.Lineage
	}
	o.Log.Warn("the storage engine is damaged; looking for a member to copy the data from", "error", r.damaged.err)
	stop, err := r.connect(ctx, initialMembers)
	if err != nil {
		return err
	}
	defer stop()

	wait := max(repairWaitMin, repairTimeouts*time.Duration(o.Replica.Core.ElectionTicks)*o.Replica.Tick)
	for end := time.Now().Add(wait); time.Now().Before(end) && pause.For(ctx, 100*time.Millisecond); {
		for _, p := range r.peers.Status() {
			if p.Active.IsZero() {
				continue
			}
			if r.reasons[p.ID] = r.copyFrom(ctx, p.ID); r.reasons[p.ID] == nil {
				return r.install(p.ID)
			}
			if errors.Is(r.reasons[p.ID], state.ErrNoRoom) {
				return r.explainNoRoom(ctx, p.ID)
			}
		}
	}
	for id, rejection := range r.peers.Rejections() {
		r.reasons[id] = rejection
	}
	var reasons strings.Builder
	for _, id := range slices.Sorted(maps.Keys(r.reasons)) {
		fmt.Fprintf(&reasons, " (%x: %v)", id, r.reasons[id])
	}
	return fmt.Errorf("no other member provided its data within %v%s; each start tries again", wait, &reasons)
}

// explainNoRoom returns the error for a copy from a member that has not fit on the disk.
func (r *repair) explainNoRoom(ctx context.Context, id uint64) error {
	ctx, cancel := context.WithTimeout(ctx, briefTimeout)
	defer cancel()
	f, err := health.AskBriefly(ctx, func(ctx context.Context, method string, request []byte) ([]byte, error) {
		return r.peers.Call(ctx, id, method, request)
	})
	amount := "some space"
	if missing := f.Total + restoreMargin(f.Total) + copyChunkBytes - r.budget.spare(); err == nil && missing > 0 {
		amount = fmt.Sprintf("%d MiB", mebibytes(missing))
	}
	return fmt.Errorf("the disk has no room for a copy of the data: free %s, or move %s to another disk, and start again",
		amount, r.o.State.Dir)
}

// alone reports whether the cluster certainly has no other member.
func (r *repair) alone() bool {
	mark := r.log.Mark
	index, members := mark.Index, len(mark.Configuration.GetVoters())+len(mark.Configuration.GetLearners())
	if v := r.damaged.view; v != nil && uint64(v.Index) >= index {
		index, members = uint64(v.Index), len(v.Members())
	}
	return members == 1 && index >= r.log.Base && index >= r.log.LastChange
}

// connect connects to the other members, but ignores their raft messages. Since it reports no
// membership, it accepts every member of the cluster that connects, and learns its address.
func (r *repair) connect(ctx context.Context, initialMembers []state.Member) (stop func(), err error) {
	o := *r.o.Peers
	o.Cluster, o.ID, o.Incarnation = r.o.Cluster, r.o.ID, r.log.Incarnation+1 // RebaseLog consumes this number
	o.Version, o.Logger, o.Dir = buildinfo.ServerVersion, r.o.Log, ""
	o.Deliver = func(*raftpb.Message) {}
	o.Lineage = func() lineage.Lineage { return r.lineage }
	if r.peers, err = peer.New(o); err != nil {
		return nil, err
	}
	known := slices.Concat(initialMembers, r.o.Others)
	if r.damaged.view != nil && r.damaged.view.Index > 0 {
		known = r.damaged.view.Members()
	}
	var members []peer.Member
	for _, m := range known {
		if !slices.ContainsFunc(members, func(p peer.Member) bool { return p.ID == uint64(m.ID) }) {
			members = append(members, peer.Member{ID: uint64(m.ID), URLs: m.PeerURLs})
		}
	}
	r.peers.SetMembership(peer.Membership{Members: members})

	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	// If Run fails, the calls to other members report errors.
	running.Go(func() { _ = r.peers.Run(ctx, borrowedListener{r.o.PeerListener, ctx}) })
	return func() { cancel(); running.Wait() }, nil
}

// copyFrom writes the table of a member beside the damaged one, and prepares the log for it.
func (r *repair) copyFrom(ctx context.Context, id uint64) (err error) {
	source := bufio.NewReader(&remoteTable{ctx: ctx, r: r, member: id, id: rand.Uint64(), logged: time.Now()})
	if _, err := source.Peek(1); err != nil { // fail early, before any file is changed
		return err
	}
	options := r.o.stateOptions(r.o.FS, r.failed)
	options.Dir, options.Metrics = options.Dir+copySuffix, nil
	if err := r.o.FS.RemoveAll(options.Dir); err != nil {
		return err
	}
	if v := r.damaged.view; v != nil && uint64(v.Index) < r.log.Mark.Index && !r.interrupted {
		// The start has found no usable snapshot, and the copy may need the space of the others.
		hadStage, stageErr := state.DiscardRestore(r.o.FS, r.o.State.Dir)
		hadFile, fileErr := receivedSnapshots{r.o.FS, r.o.Peers.Dir}.dropFiles(math.MaxUint64)
		if err := errors.Join(stageErr, fileErr); err != nil {
			return err
		}
		r.interrupted = hadStage || hadFile
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, r.o.FS.RemoveAll(options.Dir))
		}
	}()
	machine, err := state.Open(options)
	if err != nil {
		return err
	}
	if err := errors.Join(machine.Restore(source), machine.Close()); err != nil {
		return err
	}
	v := machine.View()
	if err := r.checkHistory(v.Lineage, v.Run(state.MemberID(r.o.ID))); err != nil {
		return err
	}
	return replica.RebaseLog(r.o.logOptions(), uint64(v.Index), uint64(v.Term), v.Configuration)
}

// checkHistory returns an error unless a copy belongs to the same lineage as the log. recorded is the last start of
// this member that the copy contains.
//
// The history ID of the log is unknown if a version up to 0.4.0 wrote it, or if the member has never had data. The
// recorded start is then the evidence: a cluster that was bootstrapped again with the same member IDs has never
// admitted this data directory, so it has recorded none of its starts.
func (r *repair) checkHistory(copied lineage.Lineage, recorded state.Run) error {
	if !r.lineage.ID.IsZero() {
		if relation := copied.Compare(r.lineage); relation != lineage.Same {
			return fmt.Errorf("its data is not of the history %v (%v)", r.lineage.ID, relation)
		}
		return nil
	}
	if recorded.Incarnation > r.log.Incarnation {
		return errors.New("it has recorded a later start of this member than this member's log contains")
	}
	predatesRecords := copied.ID.IsZero() || copied.Origin == lineage.Upgraded
	view := r.damaged.view
	firstSnapshotInterrupted := view != nil && view.Index <= 1 && r.log.Mark.Index > 1
	if recorded.Incarnation == 0 && !predatesRecords && !firstSnapshotInterrupted {
		return errors.New("it has recorded no start of this member, so it may belong to another cluster")
	}
	return nil
}

// install moves the damaged table aside, and the copy into its place.
func (r *repair) install(from uint64) error {
	files, dir := r.o.FS, r.o.State.Dir
	_, err := files.Stat(dir)
	if err == nil {
		if err = files.RemoveAll(dir + damagedSuffix); err == nil {
			err = files.Rename(dir, dir+damagedSuffix)
		}
	}
	if err == nil || errors.Is(err, fs.ErrNotExist) {
		err = files.Rename(dir+copySuffix, dir)
	}
	if err == nil {
		err = durable.SyncDir(files.PathDir(dir))
	}
	if err != nil {
		return fmt.Errorf("the copy could not be installed: %w", err)
	}
	if r.interrupted {
		r.o.Log.Info("repaired the storage engine after an interrupted snapshot", "peer-id", fmt.Sprintf("%x", from))
		return files.RemoveAll(dir + damagedSuffix)
	}
	r.o.Log.Warn("repaired the storage engine from another member; check the disk, then delete the damaged files",
		"peer-id", fmt.Sprintf("%x", from), "damaged-files", dir+damagedSuffix)
	return nil
}

// remoteTable reads the snapshot of another member through callTableCopy.
type remoteTable struct {
	ctx        context.Context
	r          *repair
	member, id uint64
	offset     uint64 // offset of the next chunk to fetch
	rest       []byte
	logged     time.Time
}

func (t *remoteTable) Read(p []byte) (int, error) {
	if len(t.rest) == 0 {
		if err := t.fetch(); err != nil {
			return 0, err
		}
	}
	n := copy(p, t.rest)
	t.rest = t.rest[n:]
	return n, nil
}

// fetch gets the next chunk. For all chunks but the first, it retries if the connection breaks.
func (t *remoteTable) fetch() (err error) {
	const retries = 10
	if t.offset > 0 { // No check for the first chunk: copyFrom has yet to delete the files of earlier attempts.
		if err := t.r.budget.claim(copyChunkBytes); err != nil {
			return err
		}
	}
	var request []byte
	for _, n := range []uint64{t.id, t.offset, t.r.log.Base} {
		request = binary.BigEndian.AppendUint64(request, n)
	}
	for attempt := 0; ; attempt++ {
		ctx, cancel := context.WithTimeout(t.ctx, copyTimeout)
		t.rest, err = t.r.peers.Call(ctx, t.member, callTableCopy, request)
		cancel()
		broken := errors.Is(err, peer.ErrLost) || (err != nil && !t.r.peers.Connected(t.member))
		if !broken || t.offset == 0 || attempt == retries || !pause.For(t.ctx, time.Second) {
			break
		}
	}
	if err == nil && len(t.rest) == 0 {
		return io.EOF
	}
	if t.offset += uint64(len(t.rest)); time.Since(t.logged) >= 10*time.Second {
		t.logged = time.Now()
		t.r.o.Log.Info("copying the data of another member", "peer-id", fmt.Sprintf("%x", t.member), "bytes", t.offset)
	}
	return err
}

// borrowedListener accepts connections until ctx ends, and leaves the underlying listener open.
type borrowedListener struct {
	net.Listener
	ctx context.Context
}

func (borrowedListener) Close() error { return nil }

// Accept cannot interrupt the underlying call. If ctx ends first, the connection which that call
// returns later is closed, and the other member connects again.
func (l borrowedListener) Accept() (net.Conn, error) {
	conns, failed := make(chan net.Conn), make(chan error, 1)
	go func() {
		conn, err := l.Listener.Accept()
		if err != nil {
			failed <- err
			return
		}
		select {
		case conns <- conn:
		case <-l.ctx.Done():
			conn.Close()
		}
	}()
	select {
	case conn := <-conns:
		return conn, nil
	case err := <-failed:
		return nil, err
	case <-l.ctx.Done():
		return nil, net.ErrClosed
	}
}
