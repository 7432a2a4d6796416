package rowfile

import (
	"context"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/cockroachdb/pebble/v2/sstable/block/blockkind"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/kvorum/kvorum/internal/system/fileio"
)

// OpenScan opens a file to read all of its rows. Only one goroutine may use it.
func OpenScan(fs vfs.FS, name string) (*File, error) {
	file, err := fs.Open(name, vfs.SequentialReadsOption)
	if err != nil {
		return nil, fmt.Errorf("rowfile: open: %w", err)
	}
	return open(ReadAhead(file), readerOptions(fs, name))
}

// ReadAhead returns a file that combines consecutive calls of ReadAt. Only one goroutine at a time may use it.
func ReadAhead(file vfs.File) vfs.File { return &sequentialFile{file, fileio.ReadAhead{File: file}} }

type sequentialFile struct {
	vfs.File
	ahead fileio.ReadAhead
}

func (f *sequentialFile) ReadAt(p []byte, offset int64) (int, error) {
	return f.ahead.ReadAt(p, offset)
}

func (f *sequentialFile) Close() error {
	f.ahead.Release()
	return f.File.Close()
}

// ValueBytes returns the average size of the values in the file.
func (f *File) ValueBytes() (int, error) {
	p, err := f.reader.ReadPropertiesBlock(context.Background(), nil)
	if err != nil {
		return 0, fmt.Errorf("rowfile: read properties: %w", err)
	}
	return int(p.RawValueSize / max(p.NumEntries, 1)), nil
}

// Rows calls visit for the rows in the file and for deletions of single rows, in the order of their
// keys. If there are both for a key, it is deleted. The bytes are valid until visit returns.
func (f *File) Rows(visit func(key, value []byte, deleted bool) error) error {
	c := cursors.Get().(*cursor)
	defer cursors.Put(c)
	return f.rows(c, visit)
}

func (f *File) rows(c *cursor, visit func(key, value []byte, deleted bool) error) error {
	for _, b := range f.blocks {
		if err := f.blockRows(c, b, visit); err != nil {
			return fmt.Errorf("rowfile: read block: %w", err)
		}
	}
	return nil
}

func (f *File) blockRows(c *cursor, b place, visit func(key, value []byte, deleted bool) error) error {
	h := block.Handle{Offset: uint64(b.offset), Length: uint64(b.length)}
	buffer, err := f.reader.BlockReader().Read(context.Background(), c.env, nil, h, blockkind.SSTableData, initRows)
	if err != nil {
		return err
	}
	defer c.rows.Close() // releases the buffer
	if err := c.rows.InitHandle(pebble.DefaultComparer, buffer, block.NoTransforms); err != nil {
		return err
	}
	for row := c.rows.First(); row != nil && err == nil; row = c.rows.Next() {
		c.trailer = row.K.Trailer
		switch row.Kind() {
		case pebble.InternalKeyKindSet, pebble.InternalKeyKindSetWithDelete:
			err = visit(row.K.UserKey, row.InPlaceValue(), false)
		case pebble.InternalKeyKindDelete:
			err = visit(row.K.UserKey, nil, true)
		default:
			err = fmt.Errorf("unknown kind %v of a row", row.Kind())
		}
	}
	return err
}

// Deleted calls visit for the ranges [from, to) in which the file deletes all rows, in order. The
// bytes are valid until visit returns.
func (f *File) Deleted(visit func(from, to []byte)) error {
	it, err := f.reader.NewRawRangeDelIter(context.Background(), sstable.NoFragmentTransforms, sstable.NoReadEnv)
	if err != nil {
		return fmt.Errorf("rowfile: read deleted ranges: %w", err)
	}
	if it == nil {
		return nil
	}
	defer it.Close()
	span, err := it.First()
	for ; span != nil && err == nil; span, err = it.Next() {
		visit(span.Start, span.End)
	}
	if err != nil {
		return fmt.Errorf("rowfile: read deleted ranges: %w", err)
	}
	return nil
}
