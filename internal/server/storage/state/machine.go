package state

import (
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/alarm"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/auth"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/lease"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/member"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/mvcc"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/requests"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/table"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/timeline"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/tree"
)

// Options of a Machine.
type Options struct {
	FS     FS      // default: the operating system's
	Dir    string  // directory of the table; created if it does not exist
	Memory *Memory // if set, the table is in memory and not on disk

	// ReadOnly opens an existing table without changing any file, until Activate is called.
	ReadOnly bool

	ValueCacheBytes   int64  // cached values; default 256 MiB
	HistoryCacheBytes int64  // cached indexes of older revisions, see mvcc/DESIGN.md; default 64 MiB
	MemtableBytes     uint64 // size at which the table writes a file; default 64 MiB
	FilesMax          int    // open files of the table; default 1000
	NoCompactions     bool   // do not merge the table's files, since they will be discarded soon
	Witness           bool   // the state machine contains no data: see witness.go

	// Cluster and Member are the expected ids. Open fails if the table belongs to
	// another cluster or member. 0 is not checked.
	Cluster ClusterID
	Member  MemberID

	Metrics *metric.Registry // default: not exported

	Log     func(line string)              // receives the log of Pebble; default: none
	Working func(what string, begins bool) // called when work in the background begins or ends; default: none
	Broken  func(error)                    // called once if a write in the background fails; the process has to exit

	// Damaged is called when a file of the table cannot be read. It must not block. Default: Broken.
	Damaged func(error)
}

// Machine is the state of one member.
//
// Apply, Bootstrap and Restore must not be called concurrently. All other methods may
// be called by any goroutine until Close.
type Machine struct {
	// Immutable after Open and Activate.
	options Options
	member  MemberID

	view    atomic.Pointer[View]
	durable atomic.Uint64
	staging stagingArea

	// Owned by the caller of Apply.
	broken error // if set, nothing is applied any more

	oldHistory atomic.Int64 // see SetOldHistory

	sweeping sync.Mutex // held by Sweep, while a meter starts or history is measured, and by Restore while it replaces the table
}

// core is the part of a state machine that Restore replaces.
type core struct {
	table    table.Table
	keys     *mvcc.Store
	requests *requests.Log
}

// Keys of single rows. All but the first are replicated.
var (
	memberKey        = []byte{table.Local, 'm'} // id of this member
	identityKey      = []byte{table.Meta, 'i'}
	positionKey      = []byte{table.Meta, 'p'}
	configurationKey = []byte{table.Meta, 'c'}
)

// appliedPosition says how far entries are applied. It is written with every batch.
type appliedPosition struct {
	index     Index
	term      Term
	revision  Revision
	compacted Revision
	checksum  uint64
}

func (p appliedPosition) append(dst []byte) []byte {
	for _, x := range []uint64{uint64(p.index), uint64(p.term), uint64(p.revision), uint64(p.compacted), p.checksum} {
		dst = binary.BigEndian.AppendUint64(dst, x)
	}
	return dst
}

func parsePosition(b []byte) (appliedPosition, error) {
	if len(b) != 5*8 {
		return appliedPosition{}, fmt.Errorf("state: damaged position: %x", b)
	}
	u := func(i int) uint64 { return binary.BigEndian.Uint64(b[8*i:]) }
	return appliedPosition{Index(u(0)), Term(u(1)), Revision(u(2)), Revision(u(3)), u(4)}, nil
}

// identity is written by Bootstrap, and again when the format is raised.
type identity struct {
	format  uint32
	cluster ClusterID
}

func (i identity) append(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint32(dst, i.format)
	return binary.BigEndian.AppendUint64(dst, uint64(i.cluster))
}

func parseIdentity(b []byte) (identity, error) {
	if len(b) < 4 {
		return identity{}, fmt.Errorf("state: damaged identity: %x", b)
	}
	i := identity{format: binary.BigEndian.Uint32(b)}
	if i.format > Format {
		return i, fmt.Errorf("state: %w", NewerFormatError(i.format))
	}
	if len(b) != 12 {
		return i, fmt.Errorf("state: damaged identity: %x", b)
	}
	i.cluster = ClusterID(binary.BigEndian.Uint64(b[4:]))
	return i, nil
}

// Open opens the state machine in a directory, or creates an empty one. It reads all
// rows once, but of large values only the beginning.
func Open(o Options) (*Machine, error) {
	var t table.Table = o.Memory
	if o.Memory == nil {
		var err error
		t, err = table.Open(table.Options{
			FS:            o.FS,
			Dir:           o.Dir,
			MemtableBytes: o.MemtableBytes,
			NoCompactions: o.NoCompactions,
			FilesMax:      o.FilesMax,
			SplitKey:      []byte{table.History},
			Head:          mvcc.Head,
			Log:           o.Log,
			Working:       o.Working,
			Broken:        o.Broken,
			Damaged:       o.Damaged,
			ReadOnly:      o.ReadOnly,
		})
		if err != nil {
			return nil, err
		}
	}
	m := &Machine{options: o}
	m.staging.machine = m
	v, err := m.load(t)
	if err == nil {
		err = m.checkOwner(t, v)
	}
	if err != nil {
		return nil, errors.Join(err, t.Close())
	}
	m.view.Store(v)
	m.durable.Store(uint64(v.Index))
	if !o.ReadOnly {
		m.registerMetrics(o.Metrics)
	}
	return m, nil
}

// load returns the view of a table.
func (m *Machine) load(t table.Table) (*View, error) {
	v := &View{machine: m, core: &core{table: t}, Format: firstFormat}
	at := appliedPosition{revision: 1, compacted: mvcc.NeverCompacted}
	for _, row := range []struct {
		key  []byte
		read func([]byte) error
	}{
		{identityKey, func(b []byte) error {
			id, err := parseIdentity(b)
			v.Format, v.Cluster = id.format, id.cluster
			return err
		}},
		{positionKey, func(b []byte) (err error) {
			at, err = parsePosition(b)
			return err
		}},
		{configurationKey, func(b []byte) error {
			v.Configuration = b
			return nil
		}},
		{followKey, func(b []byte) (err error) {
			v.follow, err = parseFollow(b)
			return err
		}},
		{lineageKey, func(b []byte) (err error) {
			v.Lineage, v.LineageConfirmed, err = parseLineage(b)
			return err
		}},
		{followedHistoryKey, func(b []byte) error {
			copy(v.FollowedHistory[:], b)
			return nil
		}},
		{runsKey, func(b []byte) (err error) {
			v.runs, err = parseRuns(b)
			return err
		}},
		{downgradeKey, func(b []byte) error {
			v.Downgrade = string(b)
			return nil
		}},
	} {
		b, found, err := t.Get(row.key)
		if err == nil && found {
			err = row.read(b)
		}
		if err != nil {
			return nil, err
		}
	}
	v.Index, v.Term, v.Checksum = at.index, at.term, at.checksum

	var err error
	if v.members, err = member.Load(t); err != nil {
		return nil, err
	}
	if v.alarms, err = alarm.Load(t); err != nil {
		return nil, err
	}
	if v.auth, err = auth.Load(t); err != nil {
		return nil, err
	}
	if v.timeline, err = timeline.Load(t); err != nil {
		return nil, err
	}
	if v.core.requests, err = requests.Load(t); err != nil {
		return nil, err
	}
	v.requestsStart, v.requestsEnd = v.core.requests.Bounds()
	var attachments []lease.Attachment
	var deadlines tree.DeadlineLoader
	v.core.keys, err = mvcc.Open(t, at.revision, at.compacted, mvcc.Options{
		ValueCacheBytes:   m.options.ValueCacheBytes,
		HistoryCacheBytes: m.options.HistoryCacheBytes,
		Leased: func(key string, id int64) {
			attachments = append(attachments, lease.Attachment{Lease: LeaseID(id), Key: key})
		},
		Noted:   deadlines.Add,
		Metrics: m.options.Metrics,
	})
	if err != nil {
		return nil, err
	}
	if v.leases, err = lease.Load(t, attachments); err != nil {
		return nil, err
	}
	if v.deadlines, err = deadlines.Deadlines(); err != nil {
		return nil, err
	}
	v.quotas, v.usersChanged = loadQuotas(v.auth, nil, v.core.keys), make(chan struct{})
	v.keys = v.core.keys.View()
	v.Revision, v.Compacted = v.keys.Revision, v.keys.Compacted
	return v, nil
}

// checkOwner returns an error if the table belongs to another cluster or member. An
// empty table is assigned to this member.
func (m *Machine) checkOwner(t table.Table, v *View) error {
	if want := m.options.Cluster; want != 0 && v.Cluster != 0 && v.Cluster != want {
		return fmt.Errorf("state: the data belongs to cluster %x, not to %x", v.Cluster, want)
	}
	b, found, err := t.Get(memberKey)
	switch {
	case err != nil:
		return err
	case found && len(b) != 8:
		return fmt.Errorf("state: damaged member id: %x", b)
	case found:
		m.member = MemberID(binary.BigEndian.Uint64(b))
	}
	switch want := m.options.Member; {
	case want == 0 || want == m.member:
		return nil
	case m.member != 0:
		return fmt.Errorf("state: the data belongs to member %x, not to %x", m.member, want)
	case m.options.ReadOnly:
		return nil
	default:
		m.member = want
		return m.writeMember(t.Batch())
	}
}

func (m *Machine) writeMember(b table.Batch) error {
	defer b.Close()
	b.Set(memberKey, memberRow(m.member))
	return b.Commit()
}

func memberRow(id MemberID) []byte { return binary.BigEndian.AppendUint64(nil, uint64(id)) }

// View returns the state after the last entry that was applied. It never blocks.
func (m *Machine) View() *View { return m.view.Load() }

// Applied returns the index of the last entry that was applied, and that of the last
// one whose changes are durable. The state machine does not need the log up to the latter.
func (m *Machine) Applied() (applied, durable Index) {
	return m.View().Index, Index(m.durable.Load())
}

// Flush makes durable what has been applied. It may run concurrently with Apply.
func (m *Machine) Flush() error {
	v := m.View()
	if uint64(v.Index) <= m.durable.Load() {
		return nil
	}
	err := v.core.table.Flush()
	if errors.Is(err, table.ErrClosed) && m.View().core != v.core {
		return nil // Restore has replaced the table by one that is durable
	}
	if err != nil {
		return fmt.Errorf("state: flush at index %d: %w", v.Index, err)
	}
	for {
		old := m.durable.Load()
		if uint64(v.Index) <= old || m.durable.CompareAndSwap(old, uint64(v.Index)) {
			return nil
		}
	}
}

// Sweep removes versions that are compacted. It visits about budget keys and rows, and
// reports whether there is more to do. It does not change the result of any request.
func (m *Machine) Sweep(budget int) (more bool, err error) {
	m.sweeping.Lock()
	defer m.sweeping.Unlock()
	v := m.View()
	return v.core.keys.Sweep(v.Compacted, budget)
}

// DropRecent frees the memory that the writes up to a revision occupy only because they are recent. It may
// run concurrently with Apply, and does not change the result of any request.
func (m *Machine) DropRecent(upto Revision) { m.View().core.keys.DropRecent(upto) }

// Swept returns the compacted revision up to which versions have been removed.
func (m *Machine) Swept() Revision { return m.View().core.keys.Swept() }

// Size returns the size of the data for the quota, and how much of it is in use. Both
// follow from the entries and from how far Sweep is. They do not depend on how Pebble
// arranges its files.
func (m *Machine) Size() (total, used int64) {
	const empty = 16 << 10
	v := m.View()
	size := empty + v.core.keys.Size() + v.leases.Size()
	return size, size
}

// DiskBytes returns the size of the table on disk.
func (m *Machine) DiskBytes() int64 { return m.View().core.table.DiskBytes() }

// Defragment returns space that Sweep has freed to the file system. It may run
// concurrently with all other methods. The caller passes a context.Context.
func (m *Machine) Defragment(ctx Canceler) error {
	err := m.View().core.table.Compact(ctx, []byte{0}, []byte{0xff})
	if err != nil {
		return fmt.Errorf("state: defragment: %w", err)
	}
	return nil
}

// Close closes the table without flushing it. Changes that are not durable are applied
// again from the log after the next Open.
func (m *Machine) Close() error { return m.View().core.table.Close() }
