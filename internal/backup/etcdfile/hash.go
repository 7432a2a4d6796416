package etcdfile

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"hash"
	"io"
)

// ErrNoHash is returned by CheckHash for a file without a hash.
var ErrNoHash = fmt.Errorf("snapshot missing hash but --skip-hash-check=false")

// CheckHash compares the hash at the end of the file with its content. from reads the same
// file, so that another goroutine can read pairs meanwhile.
func (f *File) CheckHash(from io.ReaderAt) error {
	if !f.hashed {
		return ErrNoHash
	}
	want, err := f.Hash(from)
	if err != nil {
		return err
	}
	got, err := f.hashContent(from)
	if err == nil && !bytes.Equal(want, got) {
		return fmt.Errorf("expected sha256 %v, got %v: the file is damaged, or was changed after it was saved", want, got)
	}
	return err
}

// Hash returns the hash at the end of the file without comparing it, or that of the content if there is none.
func (f *File) Hash(from io.ReaderAt) ([]byte, error) {
	if !f.hashed {
		return f.hashContent(from)
	}
	hash := make([]byte, HashBytes)
	if _, err := from.ReadAt(hash, f.size); err != nil {
		return nil, fmt.Errorf("read the hash: %w", err)
	}
	return hash, nil
}

func (f *File) hashContent(from io.ReaderAt) ([]byte, error) {
	h := sha256.New()
	if _, err := io.CopyBuffer(h, io.NewSectionReader(from, 0, f.size), make([]byte, 1<<20)); err != nil {
		return nil, fmt.Errorf("read the database: %w", err)
	}
	return h.Sum(nil), nil
}

// StreamHash receives a snapshot and compares the hash at its end with its content.
type StreamHash struct {
	content hash.Hash
	size    int64
	tail    []byte // the last bytes so far, which may be the hash
}

// NewStreamHash returns a StreamHash.
func NewStreamHash() *StreamHash { return &StreamHash{content: sha256.New()} }

// Write receives the next bytes. It never fails.
func (s *StreamHash) Write(b []byte) (int, error) {
	s.size += int64(len(b))
	known := max(0, len(b)-HashBytes) // bytes of b that are not in the tail
	if known > 0 {
		s.content.Write(s.tail)
		s.content.Write(b[:known])
		s.tail = append(s.tail[:0], b[known:]...)
		return len(b), nil
	}
	s.tail = append(s.tail, b...)
	surplus := max(0, len(s.tail)-HashBytes)
	s.content.Write(s.tail[:surplus])
	s.tail = append(s.tail[:0], s.tail[surplus:]...)
	return len(b), nil
}

// Check returns an error if what was received is not a complete snapshot.
func (s *StreamHash) Check() error {
	if s.size%pageBytesMin != HashBytes || !bytes.Equal(s.content.Sum(nil), s.tail) {
		return fmt.Errorf("%w or incomplete after %d bytes: its hash does not match", ErrDamaged, s.size)
	}
	return nil
}
