package member

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/server/consensus/replica"
	"github.com/kvorum/kvorum/internal/server/consensus/wal"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/testenv"
)

// These tests cut the power before changes that the log or the table makes to the
// disk, with 0 to 100 % of the unsynced blocks and directory entries kept. The member that
// starts with what is left must
//
//   - have every acknowledged revision, with exactly the acknowledged events,
//   - have no revision that was not proposed, and no transaction in part,
//   - have the value, revisions and version of each key that result from the history,
//   - have the same checksum at an index as before, and the same as after replaying a complete
//     log into an empty table,
//   - accept a write, at the next revision.
//
// In some recoveries there is a second power loss, after which the same must be true.
//
// The test flag -seed repeats a run, and -duration sets its length.

const (
	logDir   = "/data/wal"
	tableDir = "/data/table"
	testID   = 0xa
)

// testOptions returns options with which the log is truncated and the table is
// flushed after a few entries, so that a short test contains both.
func testOptions(fs vfs.FS, fresh bool, keep int) Options {
	first := Genesis(0xc, []state.Member{{ID: testID, PeerURLs: []string{"http://localhost:2380"}}})
	first.Format = state.Format // otherwise the leader proposes to raise it
	return Options{
		FS: fs, Cluster: 0xc, ID: testID, Fresh: fresh, Genesis: first,
		State: state.Options{Dir: tableDir, ValueCacheBytes: 1 << 20},
		Replica: replica.Options[state.Outcome]{
			Tick: time.Millisecond,
			Log: replica.LogOptions{
				KeepEntries: keep, WAL: wal.Options{Dir: logDir, FloorFile: "/data/synced", SegmentBytes: 8 << 10},
			},
		},
		FlushEntries: 3,
		SweepBatch:   3,
		SlowApply:    time.Hour,
		Log:          slog.New(slog.DiscardHandler),
	}
}

const (
	keepFew = 4       // the log is truncated after each flush of the table
	keepAll = 1 << 20 // the log contains everything, and can be replayed without the table
)

func command(t testing.TB, kind state.Kind, request proto.Message) []byte {
	t.Helper()
	b, err := state.Command{Kind: kind, Request: request}.Append(nil)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// history contains the events of each acknowledged revision.
type history struct {
	sync.Mutex
	events    map[state.Revision][]string
	last      state.Revision // newest acknowledged
	compacted state.Revision // newest acknowledged compaction
	sums      map[state.Index]uint64

	// pending are the events of a command that was proposed and not acknowledged,
	// without their revisions. The next revision may contain all of them.
	pending []string
}

func newHistory() *history {
	return &history{events: map[state.Revision][]string{}, last: 1, compacted: -1, sums: map[state.Index]uint64{}}
}

func render(e state.Event) string {
	if e.Deleted {
		return fmt.Sprintf("delete %s", e.Key)
	}
	var kv mvccpb.KeyValue
	if err := proto.Unmarshal(e.Pair, &kv); err != nil {
		return fmt.Sprintf("damaged pair of %s: %v", e.Key, err)
	}
	return fmt.Sprintf("put %s %s create=%d version=%d mod=%d", kv.Key, kv.Value, kv.CreateRevision, kv.Version, kv.ModRevision)
}

// acknowledge adds the outcome of a command.
func (h *history) acknowledge(out state.Outcome) error {
	h.Lock()
	defer h.Unlock()
	for _, e := range out.Events {
		if e.Revision != out.Revision {
			return fmt.Errorf("an event of revision %d in the outcome of revision %d", e.Revision, out.Revision)
		}
	}
	if len(out.Events) > 0 {
		if _, twice := h.events[out.Revision]; twice {
			return fmt.Errorf("revision %d was acknowledged twice", out.Revision)
		}
		for _, e := range out.Events {
			h.events[out.Revision] = append(h.events[out.Revision], render(e))
		}
	}
	h.last = max(h.last, out.Revision)
	h.pending = nil
	return nil
}

func (h *history) acknowledged() (revision, compacted state.Revision) {
	h.Lock()
	defer h.Unlock()
	return h.last, h.compacted
}

// sample compares the checksum at an index with earlier ones.
func (h *history) sample(v *state.View) error {
	h.Lock()
	defer h.Unlock()
	if sum, known := h.sums[v.Index]; known && sum != v.Checksum {
		return fmt.Errorf("checksum %x at index %d, but it was %x", v.Checksum, v.Index, sum)
	}
	h.sums[v.Index] = v.Checksum
	return nil
}

// fork returns a copy of the history up to a revision, which can continue
// differently.
func (h *history) fork(last, compacted state.Revision) *history {
	h.Lock()
	defer h.Unlock()
	f := newHistory()
	for rev, events := range h.events {
		if rev <= last {
			f.events[rev] = events
		}
	}
	f.last, f.compacted, f.pending = last, compacted, h.pending
	return f
}

// check compares a view with the history: each revision after the last
// compaction, and the current keys.
func (h *history) check(v *state.View) error {
	h.Lock()
	defer h.Unlock()
	got := map[state.Revision][]string{}
	everything := state.Span{Key: []byte{0}, End: []byte{0}}
	from := max(v.Compacted, 1) + 1
	for e, err := range v.History(everything, from, v.Revision) {
		if err != nil {
			return fmt.Errorf("read history from %d to %d: %w", from, v.Revision, err)
		}
		got[e.Revision] = append(got[e.Revision], render(e))
	}
	want := map[string]string{} // by key
	for rev := state.Revision(2); rev <= v.Revision; rev++ {
		events, known := h.events[rev]
		if !known && rev == v.Revision && h.isPending(got[rev]) {
			events, known = got[rev], true
			h.events[rev] = events
		}
		if !known {
			return fmt.Errorf("revision %d of %d was never acknowledged", rev, v.Revision)
		}
		if rev >= from && !slices.Equal(got[rev], events) {
			return fmt.Errorf("revision %d holds %q, acknowledged was %q", rev, got[rev], events)
		}
		for _, e := range events {
			verb, rest, _ := strings.Cut(e, " ")
			key, _, _ := strings.Cut(rest, " ")
			if delete(want, key); verb == "put" {
				want[key] = e
			}
		}
	}
	response, err := v.Range(&pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}})
	if err != nil {
		return fmt.Errorf("read everything: %w", err)
	}
	for _, pair := range response.Pairs {
		is := render(state.Event{Pair: pair})
		key := strings.Fields(is)[1]
		if is != want[key] {
			return fmt.Errorf("revision %d has %q, want %q", v.Revision, is, want[key])
		}
		delete(want, key)
	}
	if len(want) > 0 {
		return fmt.Errorf("revision %d lacks %q", v.Revision, want)
	}
	return nil
}

// isPending reports whether events are those of the pending command: all of its
// puts, and any deletions.
func (h *history) isPending(events []string) bool {
	puts := 0
	for _, e := range events {
		switch {
		case strings.HasPrefix(e, "delete "):
		case slices.ContainsFunc(h.pending, func(p string) bool { return strings.HasPrefix(e, p) }):
			puts++
		default:
			return false
		}
	}
	return h.pending != nil && puts == len(h.pending)
}

// running is a member on which Run was called.
type running struct {
	*Member
	stop context.CancelFunc
	done chan error
}

func start(m *Member) *running {
	ctx, cancel := context.WithCancel(context.Background())
	r := &running{Member: m, stop: cancel, done: make(chan error, 1)}
	go func() { r.done <- m.Run(ctx) }()
	return r
}

func (r *running) shutdown() error {
	r.stop()
	return <-r.done
}

// load proposes random commands.
type load struct {
	seed      uint64
	proposers int
	commands  int // by each proposer
	large     int // one value in large is a good part of a segment
}

// run returns when all commands are acknowledged or one has failed.
func (l load) run(t testing.TB, m *Member, h *history) error {
	return l.runUntil(t.Context(), t, m, h)
}

func (l load) runUntil(ctx context.Context, t testing.TB, m *Member, h *history) error {
	var g errgroup.Group
	for p := range l.proposers {
		g.Go(func() error {
			rng := rand.New(rand.NewPCG(l.seed, uint64(p)))
			for i := range l.commands {
				if err := l.step(ctx, t, m, h, rng, fmt.Sprintf("%d.%d", p, i)); err != nil {
					return err
				}
			}
			return nil
		})
	}
	return g.Wait()
}

func (l load) step(ctx context.Context, t testing.TB, m *Member, h *history, rng *rand.Rand, id string) error {
	key := fmt.Sprintf("key-%d", rng.IntN(6))
	value := id
	if rng.IntN(max(l.large, 1)) == 0 && l.large > 0 {
		value += strings.Repeat("x", 3000)
	}
	put := func(key string) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key), Value: []byte(value)}}}
	}
	pending := []string{}
	for _, key := range []string{"left", "middle", "right"} {
		pending = append(pending, fmt.Sprintf("put %s %s ", key, value))
	}
	var b []byte
	var compaction state.Revision
	switch k := rng.IntN(20); {
	case k < 9:
		pending = []string{fmt.Sprintf("put %s %s ", key, value)}
		b = command(t, state.Put, &pb.PutRequest{Key: []byte(key), Value: []byte(value)})
	case k < 14: // several keys at once, or none
		b = command(t, state.Txn, &pb.TxnRequest{Success: []*pb.RequestOp{
			put("left"), put("middle"), put("right"),
			{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: []byte(key)}}},
		}})
	case k < 17:
		pending = []string{} // only deletions
		b = command(t, state.DeleteRange, &pb.DeleteRangeRequest{Key: []byte("key-2"), RangeEnd: []byte("key-5")})
	case k < 19:
		compaction = m.View().Revision - state.Revision(rng.IntN(5))
		b = command(t, state.Compact, &pb.CompactionRequest{Revision: int64(compaction)})
	default: // refused, but an entry of the log
		b = command(t, state.Compact, &pb.CompactionRequest{Revision: 1 << 40})
	}
	if l.proposers == 1 {
		h.Lock()
		h.pending = pending
		h.Unlock()
	}
	out, err := m.Propose(ctx, b)
	if err != nil {
		return err
	}
	if err := h.acknowledge(out); err != nil {
		return err
	}
	if compaction > 0 && out.Refusal == nil {
		h.Lock()
		h.compacted = max(h.compacted, compaction)
		h.Unlock()
	}
	return h.sample(m.View())
}

// crash is a power loss.
type crash struct {
	mem             *vfs.MemFS     // the disk after it
	sum             uint64         // of mem
	last, compacted state.Revision // acknowledged before it
	what            string         // the next change to the disk
}

// powerCutter records a crash before changes to the disk.
type powerCutter struct {
	disk *disk
	h    *history
	rng  *rand.Rand
	each int  // before every each-th change
	all  bool // with all shares of unsynced data, otherwise with one of them

	mu struct {
		sync.Mutex
		changes int
		crashes []crash
	}
}

// addCrash adds a crash. It replaces one that has left the same disk: what was acknowledged
// before that one was also acknowledged before this one.
func addCrash(crashes []crash, k crash) []crash {
	k.sum = checksum(k.mem)
	if i := slices.IndexFunc(crashes, func(other crash) bool { return other.sum == k.sum }); i >= 0 {
		crashes[i] = k
		return crashes
	}
	return append(crashes, k)
}

var shares = []int{0, 10, 50, 90, 100} // percent of the unsynced data that survive

func (c *powerCutter) String() string { return "powerCutter" }

func (c *powerCutter) MaybeError(op errorfs.Op) error {
	if op.Kind.ReadOrWrite() == errorfs.OpIsRead || op.Kind == errorfs.OpFileClose {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.changes++
	if c.mu.changes%c.each != 0 {
		return nil
	}
	left := shares
	if !c.all {
		left = shares[c.rng.IntN(len(shares)):][:1]
	}
	for _, percent := range left {
		for _, tear := range []bool{false, true} {
			if !c.all && tear != (c.rng.IntN(2) == 0) {
				continue
			}
			// This comes first, so that the disk contains at least what is
			// acknowledged.
			k := crash{what: fmt.Sprintf("change %d (kind %d of %s), %d %%, torn %v", c.mu.changes, op.Kind, op.Path, percent, tear)}
			k.last, k.compacted = c.h.acknowledged()
			k.mem = c.disk.powerLoss(c.rng, percent, tear)
			c.mu.crashes = addCrash(c.mu.crashes, k)
		}
	}
	return nil
}

func (c *powerCutter) fs() vfs.FS { return errorfs.Wrap(c.disk, c) }

// powerTest runs a load on a new member, and starts a member from the disk of
// each crash.
type powerTest struct {
	t     testing.TB
	seed  uint64
	keep  int
	flush uint64 // entries after which the table is flushed
	load  load
	scrub bool // during and after the load

	each  int
	all   bool
	again int // the power is cut again during one in again recoveries

	mu struct {
		sync.Mutex
		rng           *rand.Rand
		first, second int // crashes checked, and crashes during recovery
	}
}

func (o *powerTest) random(one int) (*rand.Rand, bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return rand.New(rand.NewPCG(o.mu.rng.Uint64(), 0)), o.mu.rng.IntN(one) == 0
}

func (o *powerTest) options(fs vfs.FS, fresh bool) Options {
	options := testOptions(fs, fresh, o.keep)
	options.FlushEntries = o.flush
	return options
}

func (o *powerTest) run() error {
	o.mu.rng = rand.New(rand.NewPCG(o.seed, 1))
	rng, _ := o.random(1)
	h := newHistory()
	c := &powerCutter{disk: newDisk(vfs.NewCrashableMem()), h: h, rng: rng, each: o.each, all: o.all}
	if err := c.disk.MkdirAll("/data", 0o700); err != nil {
		return err
	}
	// The caller of Open has made the directory durable.
	if err := syncDir(c.disk, "/"); err != nil {
		return err
	}

	// Twice, so that there are crashes during the start of a member that was shut
	// down.
	for round := range 2 {
		m, err := Open(o.options(c.fs(), true))
		if err != nil {
			return fmt.Errorf("open: %w", err)
		}
		r := start(m)
		l := o.load
		l.seed += uint64(round)
		run := l.run
		if o.scrub {
			run = l.runScrubbing
		}
		if err := run(o.t, m, h); err != nil {
			return errors.Join(fmt.Errorf("round %d: %w", round, err), r.shutdown())
		}
		if err := r.shutdown(); err != nil {
			return fmt.Errorf("shut down: %w", err)
		}
	}

	var g errgroup.Group
	g.SetLimit(4)
	for _, k := range c.mu.crashes {
		g.Go(func() error {
			if err := o.recover(k, h, 1); err != nil {
				return fmt.Errorf("power loss before %s: %w", k.what, err)
			}
			return nil
		})
	}
	return g.Wait()
}

// openRecovering opens a member with small memtables. A test recovers hundreds of times, and large allocations are slow
// under the race detector.
func openRecovering(o Options) (*Member, error) {
	o.State.MemtableBytes = 32 << 10
	return Open(o)
}

// recover starts a member from the disk of a crash and checks it.
func (o *powerTest) recover(k crash, h *history, depth int) error {
	o.mu.Lock()
	if depth == 1 {
		o.mu.first++
	} else {
		o.mu.second++
	}
	o.mu.Unlock()

	// The result must be the same as that of replaying the whole log.
	var reference *vfs.MemFS
	if o.keep == keepAll {
		reference = k.mem.CrashClone(vfs.CrashCloneCfg{})
		if err := reference.RemoveAll(tableDir); err != nil {
			return err
		}
	}

	f := h.fork(1<<62, k.compacted)
	f.last = k.last
	rng, again := o.random(o.again)
	disk := newDisk(k.mem)
	c := &powerCutter{disk: disk, h: f, rng: rng, each: 1 + rng.IntN(3)}
	fs := vfs.FS(disk)
	if again && depth == 1 {
		fs = c.fs()
	}

	m, err := openRecovering(o.options(fs, k.last == 1))
	if err != nil {
		return fmt.Errorf("open: %w", err)
	}
	v := m.View()
	if err := errors.Join(h.check(v), h.sample(v)); err != nil {
		return errors.Join(fmt.Errorf("the table at index %d: %w", v.Index, err), m.Close())
	}
	r := start(m)
	err = o.check(r, k, f)
	if err := errors.Join(err, r.shutdown()); err != nil {
		return err
	}
	if reference != nil {
		if err := o.replay(reference, f); err != nil {
			return fmt.Errorf("replay of the whole log: %w", err)
		}
	}
	for _, second := range c.mu.crashes {
		if err := o.recover(second, f, depth+1); err != nil {
			return fmt.Errorf("second power loss before %s: %w", second.what, err)
		}
	}
	return nil
}

// check checks a member that has recovered, and writes to it.
func (o *powerTest) check(r *running, k crash, f *history) error {
	if err := r.Barrier(o.t.Context()); err != nil {
		return fmt.Errorf("barrier: %w", err)
	}
	v := r.View()
	switch {
	case v.Revision < k.last:
		return fmt.Errorf("revision %d, but %d was acknowledged", v.Revision, k.last)
	case v.Compacted < k.compacted:
		return fmt.Errorf("compacted at %d, but %d was acknowledged", v.Compacted, k.compacted)
	}
	if err := f.check(v); err != nil {
		return err
	}
	// The lost revisions will be used again.
	f.Lock()
	for rev := range f.events {
		if rev > v.Revision {
			delete(f.events, rev)
		}
	}
	f.sums = map[state.Index]uint64{v.Index: v.Checksum}
	// What was read here must survive later crashes.
	f.last, f.compacted = v.Revision, v.Compacted
	f.Unlock()

	out, err := r.Propose(o.t.Context(), command(o.t, state.Put, &pb.PutRequest{Key: []byte("after"), Value: []byte(k.what)}))
	if err != nil {
		return fmt.Errorf("put after recovery: %w", err)
	}
	if out.Revision != v.Revision+1 {
		return fmt.Errorf("put after recovery has revision %d, after %d", out.Revision, v.Revision)
	}
	if err := f.acknowledge(out); err != nil {
		return err
	}
	return f.check(r.View())
}

// replay compares the state after a replay of the whole log with the history.
func (o *powerTest) replay(mem *vfs.MemFS, f *history) error {
	m, err := openRecovering(testOptions(mem, true, keepAll))
	if err != nil {
		return err
	}
	r := start(m)
	err = r.Barrier(o.t.Context())
	if err == nil {
		err = f.sample(r.View()) // the first entry of the new leader is equal to the other one
	}
	if err == nil {
		err = f.check(r.View())
	}
	return errors.Join(err, r.shutdown())
}

// The first round is short and has a crash before every change to the disk, with
// all shares of unsynced data. The others are longer and have random crashes.
func TestPowerLoss_KeepsAcknowledgedCommands(t *testing.T) {
	seed := testenv.Seed(t)
	until := time.Now().Add(testenv.Duration(0, 5*time.Second, 75*time.Second))
	first, second, rounds := 0, 0, 0
	for round := uint64(0); round < testenv.ByTier[uint64](1, 3, 3) || time.Now().Before(until); round++ {
		o := &powerTest{t: t, seed: seed + round*100, keep: keepFew, flush: 3, each: 1, all: true, again: 16}
		o.load = load{seed: o.seed, proposers: 1, commands: 2, large: 10}
		if round > 0 {
			o.all, o.each = false, 1+int(round%3)
			o.load.proposers, o.load.commands = 4, 12
		}
		switch round % 3 {
		case 1: // entries leave memory before the table is flushed
			o.keep, o.flush, o.load.large = 1, 12, 2
		case 2:
			o.keep = keepAll
		}
		if err := o.run(); err != nil {
			t.Fatalf("-seed %d, round %d: %v", seed, round, err)
		}
		first, second, rounds = first+o.mu.first, second+o.mu.second, rounds+1
	}
	t.Logf("seed %d: %d rounds, %d power losses, %d during recovery", seed, rounds, first, second)
}

func TestOpen_RefusesALostLog(t *testing.T) {
	mem := vfs.NewCrashableMem()
	m, err := Open(testOptions(mem, true, keepFew))
	if err != nil {
		t.Fatal(err)
	}
	r := start(m)
	if err := (load{proposers: 1, commands: 10}).run(t, m, newHistory()); err != nil {
		t.Fatal(err)
	}
	if err := r.shutdown(); err != nil {
		t.Fatal(err)
	}
	if err := mem.RemoveAll(logDir); err != nil {
		t.Fatal(err)
	}
	before := mem.String()
	if _, err := Open(testOptions(mem, false, keepFew)); err == nil || mem.String() != before {
		t.Errorf("a start without the log was not refused, or changed something: %v\n%s", err, mem)
	}
	for _, fresh := range []bool{false, true} { // also if the member has supposedly never run
		_, err = Open(testOptions(mem, fresh, keepFew))
		if err == nil || !strings.Contains(err.Error(), "has lost its log") {
			t.Fatalf("fresh %v: a member without its log: %v", fresh, err)
		}
		if !strings.Contains(err.Error(), "add it again") && !replica.LogDamaged(err) { // The server adds the remedy for those.
			t.Errorf("fresh %v: no remedy: %v", fresh, err)
		}
	}
}
