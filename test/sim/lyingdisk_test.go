package sim

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kvorum/kvorum/wal"
)

// A lying disk reports success, and stores something else than the log has written. One member at a time has such a
// disk, and only while the others form a quorum without it. All other faults continue.
//
// The log records a sync in the next frame that it writes (see wal/FORMAT.md). So a lie is provable once a later write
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
)

// liar is the state of a disk's lie. Its zero value is an honest disk.
type liar struct {
	planned lie // happens at the next write or sync of a segment
	told    lie

	syncsToProof int  // real syncs that must follow the lie until it is provable
	written      bool // a segment was written since the last sync
}

func (l liar) lies() bool { return l.planned != "" || l.told != "" }

// segments returns the files of the log's segments, in order.
func (d *disk) segments() (all []*inode) {
	for _, name := range slices.Sorted(maps.Keys(d.names)) {
		if strings.HasSuffix(name, ".wal") && d.names[name].synced > 0 {
			all = append(all, d.names[name])
		}
	}
	return all
}

// somewhere returns a position in a segment, before the zeros at its end.
func (d *disk) somewhere() (n *inode, offset int) {
	segments := d.segments()
	n = segments[d.rng.IntN(len(segments))]
	if d.rng.IntN(2) == 0 {
		n = segments[len(segments)-1]
	}
	return n, d.rng.IntN(max(1, len(strings.TrimRight(string(n.data[:n.synced]), "\x00"))))
}

func (d *disk) flipBit() {
	n, offset := d.somewhere()
	n.data[offset] ^= 1 << d.rng.IntN(8)
	d.liar = liar{told: flippedBit, syncsToProof: 1}
}

// divertWrite reports whether the disk loses a write, or stores it elsewhere.
func (d *disk) divertWrite(n *inode, b []byte) bool {
	if !d.lies() || !slices.Contains(d.segments(), n) {
		return false
	}
	d.written = true
	switch d.planned {
	case misdirectedWrite:
		other, offset := d.somewhere()
		copy(other.data[offset/sectorBytes*sectorBytes:], b)
	case lostWrite:
	default:
		return false
	}
	d.liar = liar{told: d.planned, syncsToProof: 2, written: true} // The first sync is that of this write.
	return true
}

// skipSync reports whether the disk only pretends to sync a file.
func (d *disk) skipSync(n *inode) bool {
	if !d.written || !slices.Contains(d.segments(), n) {
		return false
	}
	d.written = false
	if d.planned == falseSync {
		d.liar = liar{told: falseSync, syncsToProof: 1}
		return true
	}
	d.syncsToProof = max(0, d.syncsToProof-1)
	return false
}

// lie makes a disk lie after a random pause, and repeats that.
func (n *nemesis) lie() {
	w := n.w
	n.lying = true
	w.after(n.duration(8), func() {
		if w.now >= w.traffic {
			return
		}
		defer n.lie()
		m, kind := n.any(), []lie{flippedBit, lostWrite, misdirectedWrite, falseSync, ""}[w.fate.IntN(5)]
		if kind == "" {
			m.disk.failReadIn = 1 + w.fate.IntN(4)
			n.kill(m, false)
			return
		}
		if !m.up || !n.canLose(m) {
			return
		}
		w.note(string(kind), m.id, 0, 0)
		m.disk.planned = kind
		if kind == flippedBit {
			m.disk.flipBit()
		}
		// The log is read only at a start. An early one finds lies that are not provable yet.
		pause := []time.Duration{n.duration(4), n.duration(1) / 8}[w.fate.IntN(2)]
		w.after(pause, func() { n.kill(m, w.fate.IntN(3) > 0) })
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

// exposeLies restarts the members whose disks have lied, so that they are replaced before the cluster must converge.
func (n *nemesis) exposeLies() {
	for _, m := range n.w.present() {
		m.disk.planned, m.disk.failReadIn = "", 0
		if m.disk.told != "" && m.up {
			m.end(true)
		}
	}
}

// damageAll stops all members, flips a bit in each log, and starts them again. Those that start are compared with the
// model as always, so none may apply a damaged entry.
func (w *world) damageAll() {
	members := w.membership()
	w.nemesis.final = true
	for _, m := range members {
		m.stop()
		m.disk.flipBit()
		m.disk.syncsToProof = 0 // A stop records the last sync.
	}
	for _, m := range members {
		m.start()
	}
	w.after(4*w.election(), func() { w.mark("all logs damaged") })
	w.until(w.now+4*w.election(), nil)
}

func TestLyingDiskSeeds(t *testing.T) {
	s := runSomeSeeds(t, max(1, *runsFlag/4), func(w *world) {
		w.changing, w.traffic, w.epilogue = true, 20*time.Second, w.damageAll
		w.keepEntries = max(w.keepEntries, 20) // as in TestMembershipSeeds
		w.nemesis.lie()
	})
	if *runsFlag < runsDefault {
		return
	}
	for _, name := range []string{
		"flipped bit: start refused", "lost write: start refused", "misdirected write: start refused",
		"false sync: harmless", "read failed", "member replaced", "all logs damaged",
	} {
		if s.marks[name] == 0 {
			t.Errorf("happened in no run: %s", name)
		}
	}
}
