//go:build process

package sim

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/kvorum/kvorum/internal/server/consensus/replica"
	"github.com/kvorum/kvorum/internal/server/storage/staging"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// Most simulations keep the table in memory. Those with lying disks run Pebble on a simulated disk, and do what package
// member does around it: they verify it, stop on damage, and repair it from another member.
//
// A read of a damaged table may fail, and so may a backup or a snapshot. Whatever succeeds is compared with the model as
// always. Votes and acknowledged entries are in the log, so no lie about the table, not even a false sync, may lose a
// write or cost a member its identity.

// engine is the storage engine of a member.
type engine struct {
	disk    *disk       // has the table if the member uses Pebble, and the received snapshots
	suspect bool        // the next start verifies all files
	failed  atomic.Bool // the process has found damage, possibly on one of Pebble's goroutines
}

const tableDir, receivedDir = "/table", "/received"

var errEngineDamaged = errors.New("the storage engine is damaged")

func (e *engine) hasLied() bool { return e.disk.told != "" }

func (w *world) newEngineDisk(id uint64) *disk {
	d := newDisk(rand.New(rand.NewPCG(w.seed, 2000+id)), w.tear, w.mark)
	d.ofEngine = true
	return d
}

// usePebble puts the table of the first member, and of each further one at an interval, into files.
//
// Pebble has goroutines, but a run must depend only on its seed. So Pebble writes only while the simulation waits for a
// flush or a compaction that it has requested. What Pebble does afterwards, such as removing files, ends before the
// next event, because the run is a bubble of testing/synctest.
func (w *world) usePebble(every uint64) {
	w.pebbleEvery = every
	if w.fate.IntN(12) == 0 { // Files with large values get files of heads.
		w.padding, w.keys, w.flushEntries = 3000, min(w.keys, 5), min(w.flushEntries, 15)
	}
	w.before = func() {
		synctest.Wait()
		for _, m := range w.members {
			if m.engine.failed.Load() && m.up {
				m.engine.failed.Store(false)
				m.readFailed("a file", errEngineDamaged)
				m.later(w.nemesis.duration(1), m.restartDamaged) // It serves until then.
			}
		}
	}
	w.backUpRepeatedly()
}

func (m *member) usesPebble() bool { return m.w.pebbleEvery > 0 && (m.id-1)%m.w.pebbleEvery == 0 }

// anyWithPebble returns a random member that uses Pebble. It may have left the cluster.
func (n *nemesis) anyWithPebble() *member {
	all := slices.DeleteFunc(slices.Clone(n.w.members), func(m *member) bool { return !m.usesPebble() })
	return all[n.w.fate.IntN(len(all))]
}

func (m *member) stateOptions(d *disk) state.Options {
	o := state.Options{Cluster: cluster, Member: state.MemberID(m.id), Witness: m.witness}
	if !m.usesPebble() {
		o.Memory, o.ValueCacheBytes = m.table, 1<<20
		return o
	}
	report := func(error) { m.engine.failed.Store(true) }
	o.FS, o.Dir, o.Damaged, o.Broken = d, tableDir, report, report
	o.ValueCacheBytes = 1 << 10 // Most values are read from the table.
	o.MemtableBytes, o.NoCompactions = 64<<10+uint64(m.w.padding)*64, true
	return o
}

// openState does what Options.openTable does in package member. Only a small table is verified at each start, so most
// starts omit that.
func (m *member) openState() (err error) {
	e, o := &m.engine, m.stateOptions(m.engine.disk)
	if !m.usesPebble() {
		m.state, err = state.Open(o)
		return err
	}
	e.disk.planned, o.ReadOnly = "", m.ran
	e.failed.Store(false)
	if m.state, err = state.Open(o); err == nil && (m.w.disks.IntN(4) == 0 || e.suspect) {
		err = m.verify()
	}
	return m.engineDamaged(err)
}

// engineDamaged marks an error of a start as one that a repair solves, if the disk has lied.
func (m *member) engineDamaged(err error) error {
	if err == nil || !m.usesPebble() || !m.engine.hasLied() {
		return err
	}
	return errors.Join(errEngineDamaged, err)
}

// activate does what Member.activate does in package member.
func (m *member) activate(log replica.LogSummary) error {
	if log.Mark.Index > uint64(m.state.View().Index) {
		if err := m.findReceived(staging.EntryID{Index: log.Mark.Index, Term: log.Mark.Term}); err != nil {
			return m.engineDamaged(err)
		}
	}
	m.engine.suspect = false
	return m.engineDamaged(m.state.Activate())
}

func (m *member) verify() error {
	files, err := m.state.Files()
	for _, f := range files {
		err = errors.Join(err, m.state.Verify(f))
	}
	return err
}

// verifyLater does what storage.verifyTable does in package member, if the disk has lied before this start. The start
// has read or replaced all other files, so the lie was harmless if no damage is found.
func (m *member) verifyLater() {
	w, e := m.w, &m.engine
	if !m.usesPebble() || !e.hasLied() {
		return
	}
	m.later(w.nemesis.duration(1), m.backUp)
	m.later(w.nemesis.duration(3), func() {
		if err := m.verify(); err != nil {
			m.engineFailed("verification", err)
		} else if !w.nemesis.final && !m.hasReceived() {
			w.mark(string(e.disk.told) + ": engine unharmed")
			e.disk.liar = liar{}
		} else {
			m.verifyLater()
		}
	})
}

// compactSometimes stands in for Pebble's automatic compactions.
func (m *member) compactSometimes() {
	if m.w.disks.IntN(8) > 0 || m.engine.disk.caching { // Files that a compaction has removed would reveal a false sync.
		return
	}
	if err := m.state.Defragment(context.Background()); err != nil {
		m.engineFailed("compaction", err)
	}
}

// closeEngine ends the process's use of Pebble, which flushes nothing when it is closed.
func (m *member) closeEngine(power bool) {
	if m.state != nil {
		_ = m.state.Close() // may repeat the error of a damaged file
		m.state = nil
	}
	synctest.Wait()
	d := m.engine.disk
	d.caching = false
	if power {
		d.loseFiles() // The tests of package member cover the names, which Pebble changes in the background.
	} else {
		for _, n := range d.names {
			n.sync()
		}
	}
}

// readFailed is called if the storage engine returns an error, which only a lie can excuse.
func (m *member) readFailed(what string, err error) {
	if !m.engine.hasLied() {
		m.w.fail("%v: %s: %v", m, what, err)
	}
	m.w.mark("damage found by " + what)
}

// engineFailed is readFailed for an error that stops the process.
func (m *member) engineFailed(what string, err error) {
	m.readFailed(what, err)
	m.engine.failed.Store(true)
}

func (m *member) restartDamaged() {
	m.w.note("engine fails", m.id, 0, 0)
	m.end(false)
	m.engine.suspect = true
	m.w.after(m.w.tick, m.start)
}

// repair does what type repair does in package member, with one attempt.
func (m *member) repair() {
	w := m.w
	if m.up || m.diskLost || m.removed || !m.engine.hasLied() {
		return
	}
	if m.removed = w.oracle.removed(m.id); m.removed {
		return
	}
	switch err := m.copyFrom(w.nemesis.any()); {
	case err == nil:
		m.start()
		return
	case errors.Is(err, errNoCopy):
	case m.disk.full || errors.Is(err, errDisk):
		m.disk.endProcess()
	default:
		w.fail("%v: repair: %v", m, err)
	}
	w.after(w.tick, m.repair)
}

var errNoCopy = errors.New("the member provides no copy")

// copyFrom replaces the table by that of another member, on an honest disk.
func (m *member) copyFrom(source *member) error {
	w := m.w
	if !source.up || source.paused || w.network.cut[link{m.id, source.id}] || w.network.cut[link{source.id, m.id}] {
		return errNoCopy
	}
	log, err := replica.InspectLog(m.logOptions())
	if err != nil {
		return err
	}
	if uint64(source.state.View().Index) < max(log.Base, 1) {
		return errNoCopy
	}
	var snapshot bytes.Buffer
	if _, err := source.writeSnapshot(&snapshot, m.id); err != nil {
		source.readFailed("snapshot", err)
		return errNoCopy
	}
	d := newDisk(m.engine.disk.rng, w.tear, w.mark)
	d.ofEngine = true
	copied, err := state.Open(m.stateOptions(d))
	if err != nil {
		return err
	}
	if err := errors.Join(copied.Restore(&snapshot), copied.Close()); err != nil {
		return err
	}
	v := copied.View()
	if err := replica.RebaseLog(m.logOptions(), uint64(v.Index), uint64(v.Term), v.Configuration); err != nil {
		return err
	}
	w.note("repaired", m.id, source.id, uint64(v.Index))
	w.mark(string(m.engine.disk.told) + ": engine repaired")
	m.engine.disk = d
	return nil
}

// damageEngine makes the disk of the storage engine lie, at once or about one of the next few writes.
func (m *member) damageEngine(kind lie) {
	w, d := m.w, m.engine.disk
	d.lie(kind)
	d.skip = w.fate.IntN(4)
	m.later(w.nemesis.duration(1)/16, func() {
		if !m.busy.flushing && d.planned != "" {
			m.flushed()
		}
	})
	m.later(w.nemesis.duration(1), m.backUp)
}

// damageAllEngines lets the storage engines of all members lie repeatedly, while clients use them. The cluster may stop
// for good, but must not serve, send or back up a damaged value.
func (w *world) damageAllEngines() {
	w.nemesis.final = true
	for _, c := range w.clients {
		w.clients[c.id] = &client{w: w, id: c.id, login: c.login}
		w.clients[c.id].next()
	}
	for i := range w.watchClients {
		w.watchClients[i] = newWatchClient(w, i)
		w.watchClients[i].run()
	}
	for range 3 {
		for _, m := range w.membership() {
			if m.up {
				m.damageEngine(lies[w.fate.IntN(len(lies))])
				w.after(w.nemesis.duration(3), func() { w.nemesis.kill(m, w.fate.IntN(2) == 0) })
			}
		}
		w.until(w.now+3*w.election(), nil)
	}
	w.mark("all engines damaged")
}

func receivedFile(index uint64) string { return fmt.Sprint(receivedDir, "/", index) }

// storeReceived stores a snapshot from the leader, and reports whether it passes its check. If disks lie, the snapshot is
// often damaged: before the check on any member, or afterwards if the member can be repaired.
func (m *member) storeReceived(metadata *raftpb.SnapshotMetadata, data []byte) bool {
	w, d := m.w, m.engine.disk
	at := staging.EntryID{Index: metadata.GetIndex(), Term: metadata.GetTerm()}
	lying := w.nemesis.lying && (!w.nemesis.over || w.nemesis.final)
	garbled := lying && w.fate.IntN(3) == 0
	if garbled {
		data = garble(w.fate, data)
	}
	store := m.storeFile // A stage in memory would not survive a crash.
	if m.usesPebble() {
		store = m.stage
	}
	before := maps.Clone(d.names)
	if err := store(at, data); err != nil {
		if !garbled {
			m.readFailed("the check of a snapshot", err)
		}
		w.mark("damaged snapshot rejected")
		return false
	}
	if !lying || !m.usesPebble() {
		return true
	}
	synctest.Wait()
	added := slices.DeleteFunc(slices.Sorted(maps.Keys(d.names)), func(name string) bool {
		return before[name] != nil || !strings.HasSuffix(name, ".sst") || len(d.names[name].data) == 0
	})
	if len(added) > 0 && w.nemesis.canLoseEngine(m) && w.fate.IntN(2) == 0 {
		file := d.names[added[w.fate.IntN(len(added))]]
		d.lieAt(lies[w.fate.IntN(len(lies))], file, w.fate.IntN(len(file.data)))
		w.after(w.nemesis.duration(4), func() { w.nemesis.kill(m, true) })
	}
	return true
}

// stage builds a table from a snapshot, as package peer does with the chunks that arrive.
func (m *member) stage(at staging.EntryID, data []byte) error {
	writer, err := m.state.Staging().Begin()
	if err != nil {
		return err
	}
	for chunk := range slices.Chunk(data, 1000) {
		if _, err := writer.Write(chunk); err != nil {
			return errors.Join(err, writer.Discard())
		}
	}
	return writer.Finish(at)
}

// storeFile writes a snapshot to a file, and keeps that if it passes its check.
func (m *member) storeFile(at staging.EntryID, data []byte) error {
	d := m.engine.disk
	f, err := d.Create(receivedFile(at.Index), vfs.WriteCategoryUnspecified)
	if err == nil {
		_, err = f.Write(data)
	}
	if err != nil || f.Sync() != nil {
		m.w.fail("%v cannot store a snapshot: %v", m, err)
	}
	if err = m.checkFile(at.Index); err != nil {
		_ = d.Remove(receivedFile(at.Index))
	}
	return err
}

// garble returns a copy of a file with a flipped bit, a lost sector or a misdirected one.
func garble(rng *rand.Rand, file []byte) []byte {
	garbled, at := bytes.Clone(file), rng.IntN(len(file))
	sector := garbled[at/sectorBytes*sectorBytes:]
	sector = sector[:min(len(sector), sectorBytes)]
	switch rng.IntN(3) {
	case 0:
		garbled[at] ^= 1 << rng.IntN(8)
	case 1:
		clear(sector)
	case 2:
		copy(sector, file[rng.IntN(len(file))/sectorBytes*sectorBytes:])
	}
	return garbled
}

// findReceived does what receivedSnapshots.find does in package member.
func (m *member) findReceived(at staging.EntryID) error {
	if !m.usesPebble() {
		return m.checkFile(at.Index)
	}
	area := m.state.Staging()
	if skipped := area.Recover(); !slices.Contains(area.Staged(), at) {
		return errors.Join(staging.ErrNotStaged, skipped)
	}
	m.w.mark("staged snapshot recovered")
	return nil
}

func (m *member) checkFile(index uint64) error {
	f, err := m.engine.disk.Open(receivedFile(index))
	if err != nil {
		return err
	}
	found, _, err := m.state.CheckSnapshot(f)
	if err == nil && uint64(found) != index {
		err = fmt.Errorf("the snapshot is of entry %d, not of entry %d", found, index)
	}
	return err
}

// restoreReceived restores a snapshot, and removes all that are no newer.
func (m *member) restoreReceived(index, term uint64) error {
	d := m.engine.disk
	if area := m.state.Staging(); m.usesPebble() {
		if err := area.Install(staging.EntryID{Index: index, Term: term}); err != nil {
			return m.engineDamaged(err)
		}
		return area.Drop(index)
	}
	f, err := d.Open(receivedFile(index))
	if err == nil {
		err = m.state.Restore(f)
	}
	if err != nil {
		return m.engineDamaged(err)
	}
	for _, received := range m.received() {
		if received <= index {
			_ = d.Remove(receivedFile(received)) // This disk never reports a failure of a change.
		}
	}
	return nil
}

// received returns the indexes of the snapshots on the disk.
func (m *member) received() (indexes []uint64) {
	names, _ := m.engine.disk.List(receivedDir)
	for _, name := range names {
		index, _ := strconv.ParseUint(name, 10, 64)
		indexes = append(indexes, index)
	}
	for _, at := range m.state.Staging().Staged() {
		indexes = append(indexes, at.Index)
	}
	return indexes
}

// hasReceived reports whether a snapshot may still be restored.
func (m *member) hasReceived() bool {
	return slices.ContainsFunc(m.received(), func(index uint64) bool { return index > uint64(m.state.View().Index) })
}

// canLoseEngine reports whether the other members can repair the table of a member, which may be a learner.
func (n *nemesis) canLoseEngine(m *member) bool {
	if n.w.oracle.learner(m.id) {
		m = n.leader()
	}
	return n.canLose(m)
}
