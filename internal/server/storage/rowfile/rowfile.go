// Package rowfile reads single rows from the files that Pebble writes. Pebble's own Get looks
// for the newest version of a row on all levels of its tree, with iterators that read through a
// cache of blocks. If a row is written only once, its file is enough: a File has the index of its
// blocks in memory and reads a row with one system call, in half the CPU time of Get.
//
// The package also scans such files, verifies them for a copy, and writes them for Pebble to ingest.
package rowfile

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"runtime"
	"sort"
	"sync"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/cockroachdb/pebble/v2/sstable/block/blockkind"
	"github.com/cockroachdb/pebble/v2/sstable/colblk"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// File is a file of rows. Get may be called concurrently.
type File struct {
	reader *sstable.Reader
	blocks []place
}

// place is the place of a block in the file.
type place struct {
	last           abbreviatedKey // not below the keys of the block, and below those of the next one
	offset, length uint32
}

// An abbreviatedKey orders keys by the 12 bytes after the first one. Keys with equal abbreviations may be in
// different blocks, of which Get reads one.
type abbreviatedKey struct {
	high uint64
	low  uint32
}

const abbreviatedBytes = 1 + 8 + 4

func abbreviate(key []byte) abbreviatedKey {
	var b [abbreviatedBytes]byte
	copy(b[:], key)
	return abbreviatedKey{binary.BigEndian.Uint64(b[1:]), binary.BigEndian.Uint32(b[9:])}
}

// lastOf returns the abbreviation of the last key that is not above a separator of blocks. Pebble
// shortens separators, and a key that begins with one is above it.
func lastOf(separator []byte) abbreviatedKey {
	p := abbreviate(separator)
	if len(separator) < abbreviatedBytes {
		if p.low == 0 {
			p.high--
		}
		p.low--
	}
	return p
}

func (p abbreviatedKey) below(q abbreviatedKey) bool {
	return p.high < q.high || (p.high == q.high && p.low < q.low)
}

// schema is the one that Pebble uses by default.
var schema = colblk.DefaultKeySchema(pebble.DefaultComparer, 16)

// Open opens a file and reads its index.
func Open(fs vfs.FS, name string) (*File, error) {
	file, err := fs.Open(name, vfs.RandomReadsOption)
	if err != nil {
		return nil, fmt.Errorf("rowfile: open: %w", err)
	}
	return open(file, readerOptions(fs, name))
}

func open(file sstable.ReadableFile, o sstable.ReaderOptions) (*File, error) {
	readable, err := sstable.NewSimpleReadable(file)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("rowfile: open: %w", err), file.Close())
	}
	reader, err := sstable.NewReader(context.Background(), readable, o)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("rowfile: open: %w", err), readable.Close())
	}
	f := &File{reader: reader}
	if err := f.readIndex(); err != nil {
		return nil, errors.Join(fmt.Errorf("rowfile: read index: %w", err), reader.Close())
	}
	return f, nil
}

func (f *File) readIndex() error {
	format, err := f.reader.TableFormat()
	if err != nil {
		return err
	}
	if !format.BlockColumnar() {
		return fmt.Errorf("unknown format %v", format)
	}
	layout, err := f.reader.Layout()
	if err != nil {
		return err
	}
	f.blocks = make([]place, 0, len(layout.Data))
	for _, part := range layout.Index {
		buffer, err := f.reader.BlockReader().Read(context.Background(), block.NoReadEnv, nil, part, blockkind.Index, colblk.InitIndexBlockMetadata)
		if err != nil {
			return err
		}
		var it colblk.IndexIter
		err = it.InitHandle(pebble.DefaultComparer, buffer, block.NoTransforms)
		for ok := err == nil && it.First(); ok && err == nil; ok = it.Next() {
			var b block.HandleWithProperties
			b, err = it.BlockHandleWithProperties()
			f.blocks = append(f.blocks, place{lastOf(it.Separator()), uint32(b.Offset), uint32(b.Length)})
		}
		if err := errors.Join(err, it.Close()); err != nil {
			return err
		}
	}
	return nil
}

// Close closes the file. No call of Get may be in progress.
func (f *File) Close() error { return f.reader.Close() }

// cursor holds the buffers and the iterator of a read.
type cursor struct {
	env  block.ReadEnv
	rows colblk.DataBlockIter

	trailer pebble.InternalKeyTrailer // sequence number and kind of the row that blockRows is visiting
}

var cursors = sync.Pool{New: func() any {
	c, buffers := new(cursor), new(block.BufferPool)
	buffers.Init(2)                                             // a block as it is in the file, and uncompressed
	runtime.AddCleanup(c, (*block.BufferPool).Release, buffers) // their memory is not Go's
	c.env.BufferPool = buffers
	c.rows.InitOnce(&schema, pebble.DefaultComparer, nil)
	return c
}}

func initRows(m *block.Metadata, data []byte) error {
	return colblk.InitDataBlockMetadata(&schema, m, data)
}

// Get returns a copy of the value at key, in buf if it fits, and whether it was found. It may miss a row that is in
// the file.
func (f *File) Get(key, buf []byte) (value []byte, found bool, err error) {
	at := abbreviate(key)
	i := sort.Search(len(f.blocks), func(i int) bool { return !f.blocks[i].last.below(at) })
	if i == len(f.blocks) {
		return nil, false, nil
	}
	b := block.Handle{Offset: uint64(f.blocks[i].offset), Length: uint64(f.blocks[i].length)}

	c := cursors.Get().(*cursor)
	defer cursors.Put(c)
	buffer, err := f.reader.BlockReader().Read(context.Background(), c.env, nil, b, blockkind.SSTableData, initRows)
	if err != nil {
		return nil, false, fmt.Errorf("rowfile: read block: %w", err)
	}
	defer c.rows.Close() // releases the buffer
	if err := c.rows.InitHandle(pebble.DefaultComparer, buffer, block.NoTransforms); err != nil {
		return nil, false, fmt.Errorf("rowfile: read block: %w", err)
	}
	row := c.rows.SeekGE(key, 0)
	if row == nil || !bytes.Equal(row.K.UserKey, key) {
		return nil, false, nil
	}
	switch row.Kind() {
	case pebble.InternalKeyKindSet, pebble.InternalKeyKindSetWithDelete:
		return append(buf[:0], row.InPlaceValue()...), true, nil
	}
	return nil, false, nil
}
