package etcdfile

import (
	"crypto/sha256"
	"errors"
	"io"
	"iter"
	"slices"
)

// Bucket is a bucket to be written.
type Bucket struct {
	Name string

	// Pairs calls visit for all pairs in the order of their keys. It is called twice and
	// must yield the same pairs. It returns the error of visit.
	Pairs func(visit func(key, value []byte) error) error
}

// Writer writes a database file from front to back. The first pages contain the number of pages and the place of the
// root, so NewWriter runs through all pairs once to count pages.
type Writer struct {
	buckets iter.Seq[Bucket]
	pages   uint64
	root    uint64
}

// NewWriter returns a writer for buckets, which must be sorted by name.
func NewWriter(buckets []Bucket) (*Writer, error) {
	w := &Writer{buckets: slices.Values(buckets)}
	p := pager{next: firstPage}
	var err error
	w.root, err = w.write(&p)
	w.pages = p.next
	return w, err
}

// firstPage is the first page after the meta pages and the freelist.
const firstPage = 3

// Size returns the size of the file.
func (w *Writer) Size() int64 { return int64(w.pages) * pageBytes }

var errChanged = errors.New("etcdfile: a bucket has changed while it was written")

// WriteTo writes the file.
func (w *Writer) WriteTo(to io.Writer) (int64, error) {
	p := pager{to: to}
	for transaction := range uint64(2) {
		m := meta{pageBytes: pageBytes, root: w.root, freelist: 2, pages: w.pages, transaction: transaction}
		if _, err := p.write(metaPage, 0, func(b []byte) []byte { return append(b, m.encode()...) }); err != nil {
			return 0, err
		}
	}
	if _, err := p.write(freelistPage, 0, func(b []byte) []byte { return b }); err != nil {
		return 0, err
	}
	root, err := w.write(&p)
	if err == nil && (root != w.root || p.next != w.pages) {
		err = errChanged
	}
	return int64(p.next) * pageBytes, err
}

// WriteSnapshot writes the file and its hash, which follows it in snapshots.
func (w *Writer) WriteSnapshot(to io.Writer) error {
	hash := sha256.New()
	if _, err := w.WriteTo(io.MultiWriter(to, hash)); err != nil {
		return err
	}
	_, err := to.Write(hash.Sum(nil))
	return err
}

// write writes all buckets and returns the root of their tree.
func (w *Writer) write(p *pager) (uint64, error) {
	roots := treeWriter{pager: p, flags: bucketFlag}
	for bucket := range w.buckets {
		t := treeWriter{pager: p}
		if err := bucket.Pairs(t.add); err != nil {
			return 0, err
		}
		root, err := t.finish()
		if err != nil {
			return 0, err
		}
		value := little.AppendUint64(make([]byte, 0, bucketBytes), root)
		if err := roots.add([]byte(bucket.Name), little.AppendUint64(value, 0)); err != nil {
			return 0, err
		}
	}
	return roots.finish()
}

// pager numbers pages and writes them. If to is nil, it only counts them.
type pager struct {
	to   io.Writer
	next uint64
	page []byte
}

// write writes a page with the content that fill appends, and returns its number.
func (p *pager) write(flags, count uint16, fill func([]byte) []byte) (uint64, error) {
	number := p.next
	b := little.AppendUint64(p.page[:0], number)
	b = little.AppendUint16(b, flags)
	b = little.AppendUint16(b, count)
	b = fill(little.AppendUint32(b, 0))
	for len(b)%pageBytes != 0 {
		b = append(b, zeros[:pageBytes-len(b)%pageBytes]...)
	}
	n := len(b) / pageBytes
	little.PutUint32(b[12:], uint32(n-1))
	p.page = b
	p.next += uint64(n)
	_, err := p.to.Write(b)
	return number, err
}

// skip numbers a page whose content has the given size.
func (p *pager) skip(size int) uint64 {
	number := p.next
	p.next += uint64(headBytes+size+pageBytes-1) / pageBytes
	return number
}

var zeros [pageBytes]byte

// treeWriter writes the tree of a bucket. Each page is written as soon as it is full, and
// passed to the level above it, so there is one unfinished page for each level.
type treeWriter struct {
	pager *pager
	flags uint32 // element flags, the same for all pairs

	leaf struct {
		first  []byte // its first key
		pairs  []pairSize
		bytes  int // size of the page, excluding its header
		data   []byte
		number int // number of leaves finished so far
	}
	branches []branch // the lowest level comes first
}

type pairSize struct{ key, value uint32 }

// branch is an unfinished page with children.
type branch struct {
	children []child
	bytes    int
}

type child struct {
	first []byte // the first key below it
	page  uint64
}

func (t *treeWriter) add(key, value []byte) error {
	l := &t.leaf
	size := elementBytes + len(key) + len(value)
	if n := len(l.pairs); n > 0 && headBytes+l.bytes+size > pageBytes {
		if err := t.finishLeaf(); err != nil {
			return err
		}
	}
	if len(l.pairs) == 0 {
		l.first = append(l.first[:0], key...)
	}
	l.pairs = append(l.pairs, pairSize{uint32(len(key)), uint32(len(value))})
	l.bytes += size
	if t.pager.to != nil {
		l.data = append(append(l.data, key...), value...)
	}
	return nil
}

func (t *treeWriter) finishLeaf() error {
	l := &t.leaf
	var number uint64
	if t.pager.to == nil {
		number = t.pager.skip(l.bytes)
	} else {
		var err error
		number, err = t.pager.write(leafPage, uint16(len(l.pairs)), t.appendLeaf)
		if err != nil {
			return err
		}
	}
	first := append([]byte(nil), l.first...)
	l.pairs, l.data, l.bytes = l.pairs[:0], l.data[:0], 0
	l.number++
	return t.addChild(0, child{first, number})
}

func (t *treeWriter) appendLeaf(b []byte) []byte {
	l := &t.leaf
	distance := uint32(elementBytes * len(l.pairs)) // from an element to its key
	for _, p := range l.pairs {
		b = little.AppendUint32(b, t.flags)
		b = little.AppendUint32(b, distance)
		b = little.AppendUint32(b, p.key)
		b = little.AppendUint32(b, p.value)
		distance += p.key + p.value - elementBytes
	}
	return append(b, l.data...)
}

// addChild adds a child to a level of branches. When the page is full, all children but the
// last are written. So no page has fewer than two, which bbolt never writes.
func (t *treeWriter) addChild(level int, c child) error {
	if level == len(t.branches) {
		t.branches = append(t.branches, branch{})
	}
	b := &t.branches[level]
	size := elementBytes + len(c.first)
	if n := len(b.children); n > 2 && headBytes+b.bytes+size > pageBytes {
		last := b.children[n-1]
		b.children = b.children[:n-1]
		b.bytes -= elementBytes + len(last.first)
		if err := t.finishBranch(level); err != nil {
			return err
		}
		b = &t.branches[level] // finishBranch may have added a level
		b.children = append(b.children, last)
		b.bytes = elementBytes + len(last.first)
	}
	b.children = append(b.children, c)
	b.bytes += size
	return nil
}

func (t *treeWriter) finishBranch(level int) error {
	b := &t.branches[level]
	up := child{first: b.children[0].first}
	if t.pager.to == nil {
		up.page = t.pager.skip(b.bytes)
	} else {
		var err error
		up.page, err = t.pager.write(branchPage, uint16(len(b.children)), b.appendTo)
		if err != nil {
			return err
		}
	}
	b.children, b.bytes = b.children[:0], 0
	return t.addChild(level+1, up)
}

func (b *branch) appendTo(page []byte) []byte {
	distance := uint32(elementBytes * len(b.children))
	for _, c := range b.children {
		page = little.AppendUint32(page, distance)
		page = little.AppendUint32(page, uint32(len(c.first)))
		page = little.AppendUint64(page, c.page)
		distance += uint32(len(c.first)) - elementBytes
	}
	for _, c := range b.children {
		page = append(page, c.first...)
	}
	return page
}

// finish writes the unfinished pages and returns the root.
func (t *treeWriter) finish() (uint64, error) {
	if len(t.leaf.pairs) > 0 || t.leaf.number == 0 {
		if err := t.finishLeaf(); err != nil {
			return 0, err
		}
	}
	for level := 0; ; level++ {
		if b := t.branches[level]; level == len(t.branches)-1 && len(b.children) == 1 {
			return b.children[0].page, nil
		}
		if err := t.finishBranch(level); err != nil {
			return 0, err
		}
	}
}
