package mvcc

import (
	"slices"
	"unsafe"
)

// Writer makes the changes of one batch. It holds the writer's lock from Begin to Publish
// or Abandon.
type Writer struct {
	store *Store
	rows  Rows

	root       node // root of the tree when Begin was called
	exactSince Revision
	changed    Revision // first revision that changed the tree, or 0
	pending    []pending
	note       string // note to store with the next change
	warmed     byte   // sum of the bytes that Warm has read, which keeps the compiler from omitting those reads

	// See Bulk.
	bulk    bool
	pairs   []byte    // a buffer for the pairs of pending
	records []*record // all records, from which Publish builds the tree

	keyBuf  [rowKeyBytes]byte // buffers for the current row
	headBuf [rowHeadBytes]byte
}

// Rows receives the rows of history that a batch adds, in order.
type Rows interface {
	// Append adds the row at key; its value is head and tail together.
	Append(key, head, tail []byte)
}

// pending is a change of the current revision, which is not sealed yet.
type pending struct {
	record  *record
	version *version
	before  *version // nil if the key did not exist
	pair    []byte
}

// Begin starts a batch and writes its rows to rows. The caller commits them before it calls
// Publish.
func (s *Store) Begin(rows Rows) *Writer {
	s.writer.Lock()
	s.writer.tree.begin()
	return &Writer{store: s, rows: rows, root: s.writer.tree.root, exactSince: s.writer.exactSince}
}

// Bulk prepares the batch to fill an empty store with Add. It then keeps no pairs in memory, Seal returns no events, and
// Publish sorts all keys at once. The keys can be read only after that.
func (w *Writer) Bulk() {
	must(w.store.writer.tree.root == nil, "a bulk batch begins with an empty store")
	w.bulk = true
}

// newPair returns an empty slice with room for a pair.
func (w *Writer) newPair(size uint32) []byte {
	if !w.bulk {
		return make([]byte, 0, size)
	}
	if cap(w.pairs)-len(w.pairs) < int(size) { // pending keeps the old buffer
		w.pairs = make([]byte, 0, max(2*cap(w.pairs), int(size)))
	}
	from := len(w.pairs)
	w.pairs = w.pairs[:from+int(size)]
	return w.pairs[from:from]
}

// Revision returns the last revision that was sealed.
func (w *Writer) Revision() Revision { return w.store.writer.revision }

// Compacted returns the compacted revision.
func (w *Writer) Compacted() Revision { return w.store.writer.compacted }

// View returns a view that includes the changes of the batch, sealed or not. It is valid
// until the next change.
func (w *Writer) View() View {
	v := w.store.view()
	if len(w.pending) > 0 {
		v.Revision++
		v.unsealed = true
	}
	return v
}

// Get returns the current pair of a key.
func (w *Writer) Get(key []byte) Pair { return w.View().Get(key) }

// Note sets the note of the next change (K4).
func (w *Writer) Note(note string) { w.note = note }

// next returns the position of the next change.
func (w *Writer) next() Position {
	return Position{w.store.writer.revision + 1, int32(len(w.pending))}
}

// takeNote returns the note of the next change and clears it.
func (w *Writer) takeNote() string {
	note := w.note
	w.note = ""
	return note
}

// Replaced is the metadata of a pair that a put has replaced.
type Replaced struct {
	Lease int64
	Note  string
}

// replaced returns the metadata of v, which is nil if there was no pair.
func replaced(v *version) Replaced {
	if v == nil {
		return Replaced{}
	}
	return Replaced{v.meta().lease, v.note()}
}

// Put sets a key at the current revision, which Seal ends. It returns the key as a string
// that the store keeps, and the lease and note of the previous pair.
func (w *Writer) Put(key, value []byte, lease int64) (stored string, was Replaced) {
	r, before := w.find(key)
	at := w.next()
	m := meta{create: at.Main, number: 1, lease: lease}
	if before != nil {
		old := before.meta()
		m.create, m.number = old.create, old.number+1
	}
	return w.put(r, before, at, m, key, value)
}

// Add makes a change at the position and with the metadata that it has in another store. The
// position must be above those of all changes before it, and Seal must be called before the
// first change of a revision. The result is that of Put.
func (w *Writer) Add(c Record) (stored string, was Replaced) {
	if len(w.pending) == 0 {
		w.store.writer.revision = c.Revision - 1
	}
	must(w.next().Main == c.Revision, "a revision is sealed before the next one begins")
	w.note = string(c.Note)
	r, before := w.find(c.Key)
	at, m := Position{c.Revision, c.Sub}, meta{c.Create, c.Version, c.Lease}
	if !c.Deleted() {
		return w.put(r, before, at, m, c.Key, c.Value)
	}

	var v *version
	if r == nil { // the versions before the deletion are compacted
		r, v = newRecord(c.Key, at, m, w.takeNote())
		w.insert(r)
		w.setExists(r, false)
		w.markDirty(r)
	} else {
		v = newVersion(at, m, w.takeNote())
		w.push(r, v)
	}
	w.addDeletion(r, before, v)
	return r.key(), replaced(before)
}

// Advance sets the revision, which must not be below the current one.
func (w *Writer) Advance(to Revision) {
	must(len(w.pending) == 0 && to >= w.store.writer.revision, "revisions only increase")
	w.store.writer.revision = to
}

// find returns the record of a key, or nil, and its current version, or nil if it does not
// exist.
func (w *Writer) find(key []byte) (*record, *version) {
	r := w.store.index.find(key)
	if r == nil {
		return nil, nil
	}
	before := r.head.Load()
	if before.deleted {
		return r, nil
	}
	return r, before
}

// put adds a version with a value. r and before are the results of find.
func (w *Writer) put(r *record, before *version, at Position, m meta, key, value []byte) (stored string, was Replaced) {
	main := at.Main
	var v *version
	created := r == nil
	if created {
		r, v = newRecord(key, at, m, w.takeNote())
	} else {
		v = newVersion(at, m, w.takeNote())
	}
	v.metaSize = uint32(metaBytes(len(key), main, m))
	v.size = v.metaSize + uint32(valueBytes(len(value)))
	pair := w.newPair(v.size)
	pair = appendMeta(pair, key, main, m)
	pair = appendValue(pair, value)

	switch {
	case created:
		w.insert(r)
		w.treeChanged(main)
	case before == nil:
		w.push(r, v)
		w.setExists(r, true)
		w.treeChanged(main)
	default:
		w.push(r, v)
	}
	w.add(pending{r, v, before, pair})
	return r.key(), replaced(before)
}

// DeleteRange deletes the keys in a span and returns their number. It calls each for every
// key before it deletes it.
func (w *Writer) DeleteRange(span Span, each func(key string, p Pair) error) (int64, error) {
	v := w.View()
	found, _ := v.window(span, v.Revision, 0, false)
	for _, h := range found {
		if err := each(h.record.key(), w.store.pair(h.version, w.store.writer.revision+1)); err != nil {
			return 0, err
		}
		w.delete(h.record)
	}
	return int64(len(found)), nil
}

// Delete deletes a key, which must exist, and returns its note.
func (w *Writer) Delete(key string) (note string) {
	r := w.store.index.find(unsafe.Slice(unsafe.StringData(key), len(key)))
	must(r != nil && !r.head.Load().deleted, "Delete is called for existing keys")
	note = r.head.Load().note()
	w.delete(r)
	return note
}

func (w *Writer) delete(r *record) {
	v := newVersion(w.next(), meta{}, w.takeNote())
	before := r.head.Load()
	w.push(r, v)
	w.addDeletion(r, before, v)
}

// addDeletion adds v, which is a deletion and already the newest version of r.
func (w *Writer) addDeletion(r *record, before, v *version) {
	v.metaSize = uint32(metaBytes(len(r.key()), v.main, meta{}))
	v.size = v.metaSize
	pair := appendMeta(w.newPair(v.size), r.key(), v.main, meta{})
	if before != nil {
		w.setExists(r, false)
	}
	w.treeChanged(v.main)
	w.add(pending{r, v, before, pair})
}

// insert adds the record of a new key.
func (w *Writer) insert(r *record) {
	w.store.index.insert(r)
	if w.bulk {
		w.records = append(w.records, r)
	} else {
		w.store.writer.tree.insert(r)
	}
}

func (w *Writer) setExists(r *record, exists bool) {
	if !w.bulk {
		w.store.writer.tree.set(r.key(), exists)
	}
}

func (w *Writer) push(r *record, v *version) {
	w.store.undo.push(r, v, !w.bulk)
	w.markDirty(r)
}

func (w *Writer) markDirty(r *record) {
	if r.marks.Load()&markDirty == 0 {
		r.marks.Or(markDirty)
		w.store.writer.dirty = append(w.store.writer.dirty, r)
	}
}

func (w *Writer) treeChanged(main Revision) {
	if w.changed == 0 {
		w.changed = main
	}
	w.store.writer.exactSince = main
}

func (w *Writer) add(p pending) {
	if !w.bulk {
		p.version.pair.Store(&p.pair[0])
	}
	w.pending = append(w.pending, p)
}

// Seal ends the current revision and appends its events to events. If there were no changes
// since the last call, it does nothing.
func (w *Writer) Seal(events []Event) []Event {
	if len(w.pending) == 0 {
		return events
	}
	s := w.store
	var flags byte
	if len(w.pending) == 1 {
		flags = rowSingle
		w.pending[0].version.single = true
	}
	var bytes, live int64
	for _, p := range w.pending {
		w.writeRow(p, flags)
		if m := s.meterOf(p.record); m != nil {
			m.add(p.version, p.before)
		}
		bytes, live = bytes+p.version.bytes(), live+liveBytes(p.version)-liveBytes(p.before)
	}
	s.bytes.Add(bytes)
	s.live.Add(live)
	if !w.bulk {
		events = w.cachePending(events)
	}
	s.writer.revision++
	clear(w.pending)
	w.pending, w.pairs = w.pending[:0], w.pairs[:0]
	return events
}

func (w *Writer) writeRow(p pending, flags byte) {
	v := p.version
	if v.deleted {
		flags |= rowDeleted
	}
	var before Position
	if p.before != nil {
		before = p.before.at()
	}
	w.rows.Append(appendRowKey(w.keyBuf[:0], v.at()), appendRowHead(w.headBuf[:0], flags, before, v.note()), p.pair)
}

// cachePending accounts for the pairs of the current revision in the cache, and appends its events to events.
func (w *Writer) cachePending(events []Event) []Event {
	s := w.store
	var cached int64
	// Growing in steps would take five times the memory for a large revision.
	events = slices.Grow(events, len(w.pending))
	for _, p := range w.pending {
		v := p.version
		e := Event{Revision: v.main, Sub: v.sub, Deleted: v.deleted, Pair: p.pair}
		e.Key = keyOf(p.pair, len(p.record.key()))
		if p.before != nil {
			e.Before = p.before.at()
			e.Previous = p.before.cached()
		}
		s.writer.recent.push(recentWrite{p.record, v, p.before})
		cached += int64(v.size)
		events = append(events, e)
	}
	s.cachedBytes.Add(cached)
	return events
}

// keyOf returns the key in a pair. It is the first field and n bytes long.
func keyOf(pair []byte, n int) []byte {
	from := 1 + varintBytes(uint64(n))
	return pair[from : from+n : from+n]
}

// Compact sets the compacted revision. The caller has checked it.
func (w *Writer) Compact(at Revision) { w.store.writer.compacted = at }

// Publish ends a batch whose rows are committed, and returns its view.
func (w *Writer) Publish() View {
	must(len(w.pending) == 0, "changes are sealed before they are published")
	s := w.store
	if w.bulk {
		sortRecords(w.records)
		s.writer.tree.build(w.records, (*record).exists)
	}
	if to := w.changed - 1; w.changed != 0 && w.exactSince <= to {
		s.oldRoots.push(&oldRoot{root: w.root, from: w.exactSince, to: to, bytes: s.writer.tree.cost}, s.options.HistoryCacheBytes)
	}
	view := s.view()
	if invariants {
		s.check()
	}
	s.dropUnread()
	s.evict()
	s.writer.Unlock()
	return view
}

// Abandon ends a batch whose rows could not be committed. The store must not be changed
// afterwards.
func (w *Writer) Abandon() { w.store.writer.Unlock() }
