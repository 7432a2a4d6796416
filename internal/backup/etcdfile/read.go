package etcdfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/kvorum/kvorum/internal/system/fileio"
)

// File is an opened database file. Its methods may be called concurrently.
type File struct {
	from   io.ReaderAt
	size   int64 // without the hash
	hashed bool
	meta   meta
	bucket map[string]root
	names  []string // bucket names, in order
}

// root is the root of a bucket. A small one is stored in the tree of buckets.
type root struct {
	page   uint64
	inline []byte // if page is 0
}

// ErrDamaged is wrapped by all errors that are due to the content of a file.
var ErrDamaged = errors.New("the file is damaged")

// ErrNoDatabase is the ErrDamaged of a file without any meta page.
var ErrNoDatabase = damaged("it is not an etcd database")

func damaged(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrDamaged, fmt.Sprintf(format, args...))
}

const (
	pageBytesMin = 1 << 9
	pageBytesMax = 1 << 16
	runBytesMax  = 1 << 31 // maximum size of a page with its overflow pages, as in bbolt
	levelsMax    = 64
	bucketsMax   = 1 << 10
)

// Observed is a reader that reports how many bytes were read so far. An error of Report ends
// the reading. It must not be used concurrently.
type Observed struct {
	From   io.ReaderAt
	Report func(read int64) error

	read int64
}

func (o *Observed) ReadAt(b []byte, at int64) (int, error) {
	o.read += int64(len(b))
	if err := o.Report(o.read); err != nil {
		return 0, err
	}
	return o.From.ReadAt(b, at)
}

// Open reads the meta pages and the names of the buckets. size is the size of the file.
func Open(from io.ReaderAt, size int64) (*File, error) {
	f := &File{from: from, size: size, bucket: map[string]root{}}
	if size%pageBytesMin == HashBytes {
		f.hashed, f.size = true, size-HashBytes
	}
	if err := f.readMeta(); err != nil {
		return nil, err
	}
	err := f.walk(root{page: f.meta.root}, func(flags uint32, name, value []byte) error {
		if flags != bucketFlag || len(value) < bucketBytes || len(f.names) == bucketsMax {
			return damaged("%.50q is not a bucket", name)
		}
		f.names = append(f.names, string(name))
		f.bucket[string(name)] = root{little.Uint64(value), bytes.Clone(value[bucketBytes:])}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return f, nil
}

// readMeta reads the newer of the two meta pages. One of them may be damaged by a crash.
func (f *File) readMeta() error {
	found := false
	var failed error
	b := make([]byte, headBytes+metaBytes)
	try := func(at int64) {
		if at+int64(len(b)) > f.size {
			return
		}
		if _, err := f.from.ReadAt(b, at); err != nil {
			failed = err
			return
		}
		m, ok := parseMeta(b[headBytes:])
		if ok && (!found || m.transaction > f.meta.transaction) {
			found, f.meta = true, m
		}
	}
	try(0)
	if found {
		try(int64(f.meta.pageBytes))
	} else {
		for at := int64(pageBytesMin); at <= pageBytesMax && !found; at *= 2 {
			try(at)
		}
	}
	switch m := f.meta; {
	case failed != nil:
		return fmt.Errorf("read the first pages: %w", failed)
	case !found:
		return ErrNoDatabase
	case m.pageBytes < pageBytesMin || m.pageBytes > pageBytesMax || m.pageBytes&(m.pageBytes-1) != 0:
		return damaged("pages of %d bytes", m.pageBytes)
	case m.pages > uint64(f.size)/uint64(m.pageBytes):
		return damaged("it is truncated after %d bytes, and should have %d pages of %d bytes", f.size, m.pages, m.pageBytes)
	}
	return nil
}

// Size returns the size of the database, which does not include a trailing hash.
func (f *File) Size() int64 { return f.size }

// Hashed reports whether the file ends with a hash, as snapshots do.
func (f *File) Hashed() bool { return f.hashed }

// Buckets returns the names of the buckets in order.
func (f *File) Buckets() []string { return slices.Clone(f.names) }

// Pairs calls visit for all pairs of a bucket in the order of their keys. It returns the
// error of visit. A missing bucket is empty. The bytes are valid until visit returns.
func (f *File) Pairs(bucket string, visit func(key, value []byte) error) error {
	root, ok := f.bucket[bucket]
	if !ok {
		return nil
	}
	err := f.walk(root, func(flags uint32, key, value []byte) error {
		if flags != 0 {
			return damaged("%.50x is a bucket", key)
		}
		return visit(key, value)
	})
	if err != nil {
		return fmt.Errorf("bucket %q: %w", bucket, err)
	}
	return nil
}

// walk calls visit for all pairs below a root.
func (f *File) walk(r root, visit func(flags uint32, key, value []byte) error) error {
	w := walker{file: f, from: fileio.ReadAhead{File: f.from}, visit: visit, budget: f.meta.pages}
	defer w.from.Release()
	if r.page == 0 {
		return w.elements(r.inline, 0, levelsMax)
	}
	return w.page(r.page, 0)
}

// walker visits the pages of one tree. Keys have to ascend, so no page is visited twice,
// except if it is empty. budget limits that.
type walker struct {
	file   *File
	from   fileio.ReadAhead
	visit  func(flags uint32, key, value []byte) error
	budget uint64
	last   []byte
	any    bool // a key has been visited, so last is valid
	levels [levelsMax][]byte
}

func (w *walker) page(number uint64, level int) error {
	if w.budget == 0 || level >= levelsMax {
		return damaged("page %d is below itself", number)
	}
	w.budget--
	b, err := w.read(number, &w.levels[level])
	if err != nil {
		return err
	}
	return w.elements(b, number, level)
}

// elements visits the pairs or children on a page.
func (w *walker) elements(b []byte, number uint64, level int) error {
	if len(b) < headBytes {
		return damaged("a small bucket has %d bytes", len(b))
	}
	flags, count := little.Uint16(b[8:]), int(little.Uint16(b[10:]))
	if (flags != leafPage && flags != branchPage) || headBytes+count*elementBytes > len(b) {
		return damaged("page %d has the type %#x and %d elements", number, flags, count)
	}
	for i := range count {
		element := b[headBytes+i*elementBytes:]
		var err error
		if flags == branchPage {
			err = w.page(little.Uint64(element[8:]), level+1)
		} else {
			err = w.pair(element)
			if errors.Is(err, ErrDamaged) {
				err = fmt.Errorf("%w: page %d, element %d", err, number, i)
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// pair visits a pair. b begins with its element and ends with the page.
func (w *walker) pair(b []byte) error {
	from, keyBytes, valueBytes := uint64(little.Uint32(b[4:])), uint64(little.Uint32(b[8:])), uint64(little.Uint32(b[12:]))
	if from < elementBytes || from+keyBytes+valueBytes > uint64(len(b)) {
		return damaged("a pair is outside of its page")
	}
	key := b[from : from+keyBytes : from+keyBytes]
	value := b[from+keyBytes : from+keyBytes+valueBytes]
	if w.any && bytes.Compare(w.last, key) >= 0 {
		return damaged("the keys are not in order")
	}
	w.last, w.any = append(w.last[:0], key...), true
	return w.visit(little.Uint32(b), key, value)
}

// read reads a page, and those that belong to it, into a buffer.
func (w *walker) read(number uint64, buffer *[]byte) ([]byte, error) {
	f := w.file
	size := uint64(f.meta.pageBytes)
	if number < 2 || number >= f.meta.pages {
		return nil, damaged("there is no page %d", number)
	}
	b := slices.Grow((*buffer)[:0], int(size))[:size]
	if _, err := w.from.ReadAt(b, int64(number*size)); err != nil {
		return nil, fmt.Errorf("read page %d: %w", number, err)
	}
	if id := little.Uint64(b); id != number {
		return nil, damaged("page %d has the number %d", number, id)
	}
	if more := uint64(little.Uint32(b[12:])); more > 0 {
		if more >= f.meta.pages-number || (more+1)*size > runBytesMax {
			return nil, damaged("page %d continues on %d more", number, more)
		}
		b = slices.Grow(b, int(more*size))[:(more+1)*size]
		if _, err := w.from.ReadAt(b[size:], int64((number+1)*size)); err != nil {
			return nil, fmt.Errorf("read page %d: %w", number, err)
		}
	}
	*buffer = b
	return b, nil
}
