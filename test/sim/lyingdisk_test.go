//go:build process

package sim

import (
	"bytes"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/server/consensus/wal"
)

// A lying disk reports success, and stores something else than the log or the storage engine has written. One member
// at a time has such a disk, and only while the others form a quorum without it. All other faults continue. At the end
// of a run, all logs or all storage engines are damaged. engine_test.go describes what must hold for the latter.
//
// The log records a sync in the next frame that it writes (see internal/server/consensus/wal/FORMAT.md). So a lie is provable once a later write
// has really been synced, and from then on the member must either refuse to start or have its whole log. Before that,
// the lie may look like a write that a power loss has interrupted. The member may then start without its last entries
// or its last vote, which is the only way in which a lying minority can lose an acknowledged write. The simulation
// replaces such a member before it runs, and checks all invariants in every other case.

// lie is a fault that a disk does not report.
type lie string

const (
	flippedBit       lie = "flipped bit"
	lostWrite        lie = "lost write"
	misdirectedWrite lie = "misdirected write"
	falseSync        lie = "false sync"
	readError        lie = "read error"
)

var lies = []lie{flippedBit, lostWrite, misdirectedWrite, falseSync, readError}

// liar is the state of a disk's lie. Its zero value is an honest disk.
type liar struct {
	planned lie // happens at a write or its sync
	skip    int // writes before that one
	told    lie

	victim       *inode // receives a misdirected write
	victimOffset int

	caching      bool // all syncs are false until the process ends, as with a volatile cache
	syncsToProof int  // real syncs that must follow the lie until it is provable
	written      bool // a file that it may lie about was written since the last sync
}

func (l liar) lies() bool { return l.planned != "" || l.told != "" }

// targets returns the files with synced data that the disk may lie about, in order. For a log, those are its segments.
func (d *disk) targets() (all []*inode) {
	for _, name := range slices.Sorted(maps.Keys(d.names)) {
		if n := d.names[name]; d.ofEngine && len(n.data) > 0 || strings.HasSuffix(name, ".wal") && n.synced > 0 {
			all = append(all, n)
		}
	}
	return all
}

func (d *disk) mayLieAbout(n *inode) bool { return d.ofEngine || slices.Contains(d.targets(), n) }

// somewhere returns a position in a file, before the zeros at its end. The last segment of a log is the most likely,
// and so is the manifest of Pebble.
func (d *disk) somewhere() (n *inode, offset int) {
	targets := d.targets()
	n = targets[d.rng.IntN(len(targets))]
	if d.ofEngine {
		for _, name := range slices.Sorted(maps.Keys(d.names)) {
			if strings.Contains(name, "/MANIFEST") && len(d.names[name].data) > 0 && d.rng.IntN(3) == 0 {
				n = d.names[name]
			}
		}
		return n, d.rng.IntN(len(n.data))
	}
	if d.rng.IntN(2) == 0 {
		n = targets[len(targets)-1]
	}
	return n, d.rng.IntN(max(1, len(bytes.TrimRight(n.data[:n.synced], "\x00"))))
}

// lie damages a file at once, or plans to lie about a write.
func (d *disk) lie(kind lie) {
	n, offset := d.somewhere()
	d.lieAt(kind, n, offset)
}

func (d *disk) lieAt(kind lie, n *inode, offset int) {
	switch kind {
	case flippedBit:
		n.data[offset] ^= 1 << d.rng.IntN(8)
		d.liar = liar{told: kind, syncsToProof: 1}
	case readError:
		n.unreadable = append(n.unreadable, int64(offset))
		d.liar = liar{told: kind}
	default:
		d.planned, d.victim, d.victimOffset = kind, n, offset/sectorBytes*sectorBytes
	}
}

// divertWrite reports whether the disk loses a write, or stores it elsewhere.
func (d *disk) divertWrite(n *inode, b []byte, offset int) bool {
	if !d.lies() || !d.mayLieAbout(n) {
		return false
	}
	if d.skip > 0 {
		d.skip--
		return false
	}
	d.written = true
	switch d.planned {
	case misdirectedWrite:
		// A disk moves whole sectors, so the bytes before the write come along. They are omitted for the log and for the
		// beginning of a file, so that intact records often arrive where a reader expects one.
		if d.ofEngine && d.victimOffset > 0 {
			b = slices.Concat(n.data[offset/sectorBytes*sectorBytes:offset], b)
		}
		copy(d.victim.data[min(d.victimOffset, len(d.victim.data)):], b)
	case lostWrite:
	default:
		return false
	}
	d.liar = liar{told: d.planned, syncsToProof: 2, written: true} // The first sync is that of this write.
	return true
}

// skipSync reports whether the disk only pretends to sync a file.
func (d *disk) skipSync(n *inode) bool {
	if !d.written || !d.mayLieAbout(n) {
		return false
	}
	d.written = false
	if d.planned == falseSync {
		d.liar = liar{told: falseSync, syncsToProof: 1, caching: d.ofEngine}
		return true
	}
	if d.caching {
		return true
	}
	d.syncsToProof = max(0, d.syncsToProof-1)
	return false
}

// lie makes a disk lie after a random pause, and repeats that.
func (n *nemesis) lie() {
	w := n.w
	n.lying = true
	w.after(n.duration(4), func() {
		if w.now >= w.traffic {
			return
		}
		defer n.lie()
		m, kind, aboutLog := n.any(), lies[w.fate.IntN(len(lies))], w.fate.IntN(2) == 0
		if !aboutLog {
			m = n.anyWithPebble()
		}
		switch {
		case aboutLog && kind == readError: // The next start fails, and the one after it succeeds.
			m.disk.failReadIn = 1 + w.fate.IntN(4)
			n.kill(m, false)
			return
		case !m.up || !n.canLose(m):
			return
		case aboutLog:
			m.disk.lie(kind)
		default:
			m.damageEngine(kind)
		}
		w.note(string(kind), m.id, 0, 0)
		// Most files are read only at a start. An early one finds lies that are not provable yet.
		pause := []time.Duration{n.duration(4), n.duration(1) / 8}[w.fate.IntN(2)]
		power := w.fate.IntN(3) > 0
		if !aboutLog && kind == falseSync { // The log must have dropped entries that only the false syncs cover.
			pause, power = n.duration(10), true
		}
		w.after(pause, func() { n.kill(m, power) })
	})
}

var errReplace = errors.New("the disk has lied, so the member must be replaced")

// judgeLie is called with the result of opening a log. It reports whether the member must be replaced.
func (m *member) judgeLie(opened error, provable bool) (replace bool) {
	d, w := m.disk, m.w
	switch {
	case d.told == "":
		return false
	case errors.As(opened, new(*wal.Corruption)):
		w.mark(string(d.told) + ": start refused")
	case !provable: // Even a failed start may have cut the log.
		w.mark(string(d.told) + ": not provable")
	case opened != nil:
		return false
	default:
		w.mark(string(d.told) + ": harmless")
		d.liar = liar{}
		return false
	}
	return true
}

// exposeLies restarts the members whose disks have lied, so that they are replaced or repaired before the cluster must
// converge.
func (n *nemesis) exposeLies() {
	for _, m := range n.w.present() {
		e := &m.engine
		m.disk.planned, m.disk.failReadIn, e.disk.planned = "", 0, ""
		e.suspect = e.hasLied()
		if (m.disk.told != "" || e.hasLied()) && m.up {
			m.end(true)
		}
	}
}

// damageAllLogs stops all members, flips a bit in each log, and starts them again. Those that start are compared with the
// model as always, so none may apply a damaged entry.
func (w *world) damageAllLogs() {
	members := w.membership()
	w.nemesis.final = true
	for _, m := range members {
		m.stop()
		m.disk.lie(flippedBit)
		m.disk.syncsToProof = 0 // A stop records the last sync.
	}
	for _, m := range members {
		m.start()
	}
	w.until(w.now+4*w.election(), nil)
	w.mark("all logs damaged")
}

// addLyingDisks turns a world into one of TestLyingDiskSeeds.
func (w *world) addLyingDisks() {
	w.changing, w.traffic = true, 20*time.Second
	w.keepEntries = max(w.keepEntries, 20) // as in TestMembershipSeeds
	if w.fate.IntN(3) == 0 {
		w.usePebble(1)
		w.epilogue = w.damageAllEngines
	} else {
		w.usePebble(3) // Only one disk lies at a time, and Pebble makes a member four times slower.
		w.epilogue = w.damageAllLogs
	}
	w.nemesis.lie()
}

// A start fails to read the file with the commit index, and then finds no leader. It must not serve an older state.
func TestLyingDisk_UnreadableCommitFile(t *testing.T) {
	runFewSeeds(t, func(w *world) {
		w.calm(15 * time.Second)
		w.after(6*time.Second, func() {
			members := w.withData()
			for _, m := range members {
				m.observeServed(uint64(m.state.View().Index))
				m.end(false)
			}
			commit := members[0].disk.names["/log/commit"]
			commit.unreadable = []int64{0}
			members[0].start()
			reader := &client{w: w, id: 1003, stopped: true, member: members[0], login: certificate("root")}
			reader.begin(opSerializable)
			w.after(4*w.election(), func() {
				commit.unreadable = nil
				for _, m := range members {
					m.start()
				}
			})
		})
	})
}

func TestLyingDiskSeeds(t *testing.T) {
	s := runSomeSeeds(t, max(1, *runsFlag/4), (*world).addLyingDisks)
	if *runsFlag < enoughRuns {
		return
	}
	required := []string{
		"flipped bit: start refused", "lost write: start refused", "misdirected write: start refused",
		"false sync: harmless", "read failed", "member replaced", "all logs damaged",
		"flipped bit: engine repaired", "lost write: engine repaired", "misdirected write: engine repaired",
		"read error: engine repaired", "all engines damaged",
		"backup of a damaged engine failed", "backup of a damaged engine is intact",
	}
	if s.seeds >= 5*enoughRuns {
		required = append(required, "false sync: engine repaired", "damaged snapshot rejected", "damage found by watch")
	}
	for _, name := range required {
		if s.marks[name] == 0 {
			t.Errorf("happened in no run: %s", name)
		}
	}
}
