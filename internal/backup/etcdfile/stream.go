package etcdfile

import (
	"bufio"
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"io"
)

// A stream of rows contains what a database file contains, but no page numbers. One more pair in a file changes all
// pages after it; in the stream, it is one more row. It consists of:
//
//	version 1 | number of pages 8 | root 8
//	for each bucket: bucketRow, size of its name, name
//	for each pair:   pairRow, size of its key, size of its value, key, value
//	endRow | SHA-256 of the file 32
//
// Sizes are varints.
const (
	streamVersion = 1

	endRow    = 0
	bucketRow = 1
	pairRow   = 2
)

// WriteRows writes the content as a stream of rows, from which CopyRows makes the file. Each row is written by one
// Write, the numbers that change with any other row by the first.
func (w *Writer) WriteRows(to io.Writer) error {
	var row []byte
	write := func() error {
		_, err := to.Write(row)
		return err
	}
	row = little.AppendUint64(little.AppendUint64(append(row, streamVersion), w.pages), w.root)
	if err := write(); err != nil {
		return err
	}
	// The rows are written while the file is written to its hash.
	observed := func(yield func(Bucket) bool) {
		for b := range w.buckets {
			if !yield(Bucket{b.Name, func(visit func(key, value []byte) error) error {
				row = append(binary.AppendUvarint(append(row[:0], bucketRow), uint64(len(b.Name))), b.Name...)
				if err := write(); err != nil {
					return err
				}
				return b.Pairs(func(key, value []byte) error {
					row = binary.AppendUvarint(append(row[:0], pairRow), uint64(len(key)))
					row = binary.AppendUvarint(row, uint64(len(value)))
					row = append(append(row, key...), value...)
					if err := write(); err != nil {
						return err
					}
					return visit(key, value)
				})
			}}) {
				return
			}
		}
	}
	hash := sha256.New()
	if _, err := (&Writer{observed, w.pages, w.root}).WriteTo(hash); err != nil {
		return err
	}
	row = hash.Sum(append(row[:0], endRow))
	return write()
}

// CopyRows writes the file and its hash from a stream of rows. It returns an error if the file is not the one that
// WriteRows had.
func CopyRows(to io.Writer, from io.Reader) error {
	r := rowReader{from: bufio.NewReaderSize(from, 1<<16)}
	head := r.bytes(1 + 8 + 8)
	if r.err != nil {
		return r.err
	}
	if head[0] != streamVersion {
		return fmt.Errorf("its rows are of version %d, written by a newer version; this one reads %d: install the newer version", head[0], streamVersion)
	}
	hash := sha256.New()
	w := Writer{pages: little.Uint64(head[1:]), root: little.Uint64(head[9:]), buckets: r.buckets}
	_, err := w.WriteTo(io.MultiWriter(to, hash))
	if err = cmp.Or(r.err, err); err != nil && err != errChanged {
		return err
	}
	want := r.bytes(HashBytes)
	if r.err != nil {
		return r.err
	}
	if err == errChanged || r.kind != endRow || !bytes.Equal(hash.Sum(nil), want) {
		return damaged("its rows do not result in the file that was saved")
	}
	_, err = to.Write(want)
	return err
}

// rowReader reads a stream of rows. After an error it reads nothing more.
type rowReader struct {
	from *bufio.Reader
	kind byte // type of the next row
	row  bytes.Buffer
	err  error
}

// buckets yields the buckets. The pairs of each must be read before the next.
func (r *rowReader) buckets(yield func(Bucket) bool) {
	r.next()
	for r.err == nil && r.kind == bucketRow {
		name := string(r.bytes(r.size()))
		r.next()
		if !yield(Bucket{name, r.pairs}) {
			return
		}
	}
}

func (r *rowReader) pairs(visit func(key, value []byte) error) error {
	for r.err == nil && r.kind == pairRow {
		keyBytes, valueBytes := r.size(), r.size()
		pair := r.bytes(keyBytes + valueBytes)
		if r.err != nil {
			break
		}
		if err := visit(pair[:keyBytes], pair[keyBytes:]); err != nil {
			return err
		}
		r.next()
	}
	return r.err
}

// next reads the type of the next row.
func (r *rowReader) next() {
	if r.err == nil {
		r.kind, r.err = r.from.ReadByte()
		r.fail(r.err)
	}
}

func (r *rowReader) size() int64 {
	if r.err != nil {
		return 0
	}
	n, err := binary.ReadUvarint(r.from)
	r.fail(err)
	if n >= runBytesMax {
		r.fail(damaged("a row has %d bytes", n))
		return 0
	}
	return int64(n)
}

// bytes returns the next n bytes, which are valid until the next call. It needs memory only for what is there.
func (r *rowReader) bytes(n int64) []byte {
	r.row.Reset()
	if r.err == nil {
		_, err := io.CopyN(&r.row, r.from, n)
		r.fail(err)
	}
	return r.row.Bytes()
}

func (r *rowReader) fail(err error) {
	if err == io.EOF || err == io.ErrUnexpectedEOF {
		err = damaged("its rows are incomplete")
	}
	r.err = err
}

// CopyOf returns a writer for the content of a file.
func CopyOf(f *File) (*Writer, error) {
	var buckets []Bucket
	for _, name := range f.names {
		buckets = append(buckets, Bucket{name, func(visit func(key, value []byte) error) error { return f.Pairs(name, visit) }})
	}
	return NewWriter(buckets)
}
