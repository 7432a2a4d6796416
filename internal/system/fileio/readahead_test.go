package fileio

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"testing"
)

// file counts its reads. Those that reach beyond damagedAt fail, unless that is 0.
type file struct {
	content      []byte
	damagedAt    int64
	calls, bytes int
}

var errDamaged = errors.New("damaged")

func (f *file) ReadAt(p []byte, offset int64) (int, error) {
	f.calls++
	f.bytes += len(p)
	if f.damagedAt > 0 && offset+int64(len(p)) > f.damagedAt {
		return 0, errDamaged
	}
	return bytes.NewReader(f.content).ReadAt(p, offset)
}

func TestReader_ReturnsWhatTheFileDoes(t *testing.T) {
	source := rand.NewChaCha8([32]byte{})
	random, content := rand.New(source), make([]byte, 1<<20)
	source.Read(content)
	for _, damagedAt := range []int64{0, 700_000} {
		f := &file{content: content, damagedAt: damagedAt}
		r, offset := ReadAhead{File: f}, int64(0)
		for range 3000 {
			if random.IntN(20) == 0 {
				offset = random.Int64N(int64(len(content)))
			}
			if random.IntN(50) == 0 {
				r.Release()
			}
			size := 1 + random.IntN(1<<random.IntN(18))
			got, want := make([]byte, size), make([]byte, size)
			n, err := r.ReadAt(got, offset)
			wantN, wantErr := f.ReadAt(want, offset)
			if err != wantErr || !bytes.Equal(got[:n], want[:wantN]) {
				t.Fatalf("%d bytes at %d: got %d, %v; want %d, %v", size, offset, n, err, wantN, wantErr)
			}
			offset += int64(n)
		}
	}
}

func TestReader_ReadsAheadOnlyInOrder(t *testing.T) {
	const blocks, size = 1000, 4096
	read := func(block func(i int) int) *file {
		f := &file{content: make([]byte, blocks*size)}
		r := ReadAhead{File: f}
		for i := range blocks {
			if _, err := r.ReadAt(make([]byte, size), int64(block(i)*size)); err != nil {
				t.Fatal(err)
			}
		}
		return f
	}
	if f := read(func(i int) int { return i }); f.calls > blocks/40 {
		t.Errorf("%d blocks in order took %d reads", blocks, f.calls)
	}
	if f := read(func(i int) int { return i * 37 % blocks }); f.bytes > blocks*size*11/10 {
		t.Errorf("%d bytes were read for %d in scattered blocks", f.bytes, blocks*size)
	}
}
