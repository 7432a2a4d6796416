package state

import (
	"fmt"
	"math/bits"
	"slices"

	"github.com/cespare/xxhash/v2"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/wire"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/mvcc"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/table"
)

// batchBytesMax is the size of the table's batch after which Apply stops. A
// command may write far more than its own size, and a batch is limited to 4 GiB.
const batchBytesMax = 64 << 20

// Apply applies entries in order and returns the outcomes of their commands. The
// first entry must follow the one that was applied last. All changes are committed
// as one batch and become visible in one view.
//
// Apply may stop before the last entry, to limit the size of the batch. The caller
// finds the last one that was applied in View().Index and calls Apply again with
// the rest.
//
// An error means that the disk or the log is damaged. The state machine applies nothing
// afterwards and has to be closed.
func (m *Machine) Apply(entries []Entry) ([]Outcome, error) {
	if m.broken != nil {
		return nil, m.broken
	}
	outcomes, err := m.apply(entries)
	if err != nil {
		m.broken = err
		return nil, err
	}
	return outcomes, nil
}

func (m *Machine) apply(entries []Entry) ([]Outcome, error) {
	commands := 0
	for _, e := range entries {
		commands += len(e.Commands)
	}
	outcomes := make([]Outcome, 0, commands)
	b := m.begin()
	b.commands, b.events = commands, make([]Event, 0, commands)
	for i := range entries {
		var err error
		if outcomes, err = b.entry(&entries[i], outcomes); err != nil {
			b.abandon()
			return nil, fmt.Errorf("state: apply entry %d: %w", entries[i].Index, err)
		}
		if b.rows.batch.Bytes() >= batchBytesMax {
			break
		}
	}
	return outcomes, b.commit()
}

// batch applies the entries of one call of Apply. Each command is a method with
// three steps: validate, change, report. After the first, only the disk can fail.
type batch struct {
	machine *Machine
	next    *View // becomes the state machine's view
	rows    rows
	keys    *mvcc.Writer
	events  []Event // events of all commands; each outcome holds a subslice

	needsOutcomes bool // Entry.NeedsOutcomes of the current entry
	unlimited     bool // transactions may cost more than TxnKeysMax and TxnBytesMax

	// The proposer of the current command, and its rights.
	principal Principal
	access    Access

	recording bool   // the current command has an ID; its apply function clears this to leave no record
	facts     []byte // see recordFact

	commands     int // number of commands in all entries
	putResponses []putResponse
	txns         *wire.TxnDecoder // nil before the first transaction
	queue        *queueKeys       // nil before the first command of a queue
}

func (m *Machine) begin() *batch { return m.beginWith(m.View().core.table.Batch()) }

// beginWith begins a batch that writes to an empty batch of the table.
func (m *Machine) beginWith(changes table.Batch) *batch {
	old := m.View()
	next := *old
	b := &batch{machine: m, next: &next}
	b.rows = rows{batch: changes, checksum: old.Checksum}
	b.keys = old.core.keys.Begin(&b.rows)
	return b
}

func (b *batch) abandon() {
	b.keys.Abandon()
	b.rows.batch.Close()
}

// write writes the changes to the table. If that fails, it abandons the batch.
func (b *batch) write() error {
	v := b.next
	at := appliedPosition{v.Index, v.Term, b.keys.Revision(), b.keys.Compacted(), b.rows.checksum}
	b.rows.batch.Set(positionKey, at.append(nil))
	if err := b.rows.batch.Commit(); err != nil {
		b.abandon()
		return fmt.Errorf("state: apply up to entry %d: %w", v.Index, err)
	}
	return nil
}

// commit writes the changes to the table and publishes the new view.
func (b *batch) commit() error {
	if err := b.write(); err != nil {
		return err
	}
	b.rows.batch.Close()
	v := b.next
	v.Checksum = b.rows.checksum
	v.requestsStart, v.requestsEnd = v.core.requests.Bounds()
	old := b.machine.View()
	if !v.SameUsers(old) {
		v.quotas, v.usersChanged = loadQuotas(v.auth, old.quotas, v.core.keys), make(chan struct{})
		defer close(old.usersChanged)
	}
	v.keys = b.keys.Publish()
	v.Revision, v.Compacted = v.keys.Revision, v.keys.Compacted
	b.machine.view.Store(v)
	return nil
}

// entry applies the commands of one entry.
func (b *batch) entry(e *Entry, outcomes []Outcome) ([]Outcome, error) {
	must(e.Index == b.next.Index+1, "S2: entries are consecutive")
	b.next.Index, b.next.Term = e.Index, e.Term
	b.rows.mix(uint64(e.Index))
	b.needsOutcomes = e.NeedsOutcomes

	refused := false
	for i, encoded := range e.Commands {
		if i%mvcc.WarmKeys == 0 {
			b.warm(e.Commands[i:min(i+mvcc.WarmKeys, len(e.Commands))])
		}
		o, err := b.command(encoded)
		if err != nil {
			return nil, err
		}
		refused = refused || o.Refusal != nil
		o.Revision, o.Index = b.keys.Revision(), e.Index
		outcomes = append(outcomes, o)
	}
	b.next.core.requests.Seal(&b.rows)
	if e.Configuration != nil && !refused {
		b.next.Configuration = slices.Clone(e.Configuration)
		b.rows.Set(configurationKey, e.Configuration)
	}
	b.next.checksums.add(IndexChecksum{e.Index, b.rows.checksum})
	return outcomes, nil
}

// command applies one command. A refusal is part of the outcome; an error means
// that the disk or the log is damaged. A command that cannot be decoded is refused,
// since no entry of the log may stop a member.
func (b *batch) command(encoded []byte) (o Outcome, err error) {
	c, ok := parseCommand(encoded)
	if !ok {
		return refuse(fault.Malformed), nil
	}
	rule := &kinds[c.Kind]
	if b.machine.options.Witness && rule.witness != witnessApplies {
		return Outcome{}, nil
	}
	if c.Term != 0 && c.Term != b.next.Term {
		return refuse(fault.LeaderChanged), nil
	}
	if !c.Kind.existsIn(b.next.Format) {
		return refuse(fault.NotCapable), nil
	}

	if f := b.checkReadOnly(rule.readOnly, c.Principal); f != nil {
		return refuse(f), nil
	}

	b.principal = c.Principal
	b.access = b.next.Access(c.Principal)
	if c.Kind == Tree && c.Principal == (Principal{}) {
		b.access = b.next.GuestAccess()
	}
	switch {
	case c.Kind.CheckedOnce() && b.next.Format >= witnessFormat:
		if !c.Principal.wasChecked() {
			return refuse(fault.PermissionRefused), nil
		}
	case b.access.restricted:
		if err := rule.access(b.access); err != nil {
			return refused(err)
		}
	}

	last := b.keys.Revision()
	if c.ID.key == 0 {
		o, err = rule.apply(b, c.Encoded)
	} else {
		o, err = b.applyOnce(&c)
	}
	if author := c.author(); b.keys.Revision() > last && author != b.next.timeline.Author && b.next.Format >= timelineFormat {
		b.next.timeline = b.next.timeline.Wrote(&b.rows, author, last)
	}
	return o, err
}

func refuse(f *fault.Fault) Outcome { return Outcome{Refusal: f} }

// refused returns err as a refusal if it is a fault, and as a failure otherwise.
func refused(err error) (Outcome, error) {
	if f := fault.Of(err); f != nil {
		return refuse(f), nil
	}
	return Outcome{}, err
}

// seal ends the revision of a command and returns its events.
func (b *batch) seal() []Event {
	from := len(b.events)
	b.events = b.keys.Seal(b.events)
	return b.events[from:len(b.events):len(b.events)]
}

func header(r Revision) *pb.ResponseHeader { return &pb.ResponseHeader{Revision: int64(r)} }

// rows adds changes to a batch of the table and to the checksum of everything that
// was ever replicated. The checksum does not depend on how entries are batched.
type rows struct {
	batch    table.Batch
	checksum uint64
}

func (r *rows) mix(x uint64) {
	r.checksum = bits.RotateLeft64(r.checksum^x, 29) * 0x9e3779b97f4a7c15
}

// Append adds a row of history.
func (r *rows) Append(key, head, tail []byte) {
	k, v := r.batch.Reserve(len(key), len(head)+len(tail))
	copy(k, key)
	copy(v[copy(v, head):], tail)
	r.mix(xxhash.Sum64(k))
	r.mix(xxhash.Sum64(v))
}

func (r *rows) Set(key, value []byte) {
	r.batch.Set(key, value)
	r.mix(xxhash.Sum64(key))
	r.mix(xxhash.Sum64(value))
}

func (r *rows) Delete(key []byte) {
	r.batch.Delete(key)
	r.mix(^xxhash.Sum64(key))
}

func (r *rows) DeleteRange(from, to []byte) {
	r.batch.DeleteRange(from, to)
	r.mix(^xxhash.Sum64(from))
	r.mix(^xxhash.Sum64(to))
}
