package fileio

import (
	"bytes"
	"errors"
	"io"
	"testing"
)

func TestCopy_WritesEverythingInOrder(t *testing.T) {
	var got, want bytes.Buffer
	err := CopyBehind(&got, func(w io.Writer) error {
		for i, size := range []int{0, 1, chunkBytes, 3 * chunkBytes, 7, chunkBytes - 7, 5} {
			p := bytes.Repeat([]byte{byte(i)}, size)
			if _, err := io.MultiWriter(w, &want).Write(p); err != nil {
				return err
			}
			clear(p) // the producer may reuse its buffer
		}
		return nil
	})
	if err != nil || !bytes.Equal(got.Bytes(), want.Bytes()) {
		t.Fatalf("copied %d of %d bytes: %v", got.Len(), want.Len(), err)
	}
}

func TestCopy_ReturnsErrors(t *testing.T) {
	failure := errors.New("failure")
	if err := CopyBehind(io.Discard, func(io.Writer) error { return failure }); err != failure {
		t.Errorf("with a failing producer: %v", err)
	}

	r, broken := io.Pipe()
	r.CloseWithError(failure)
	for _, chunks := range []int{1, 100} {
		written := 0
		err := CopyBehind(broken, func(w io.Writer) (err error) {
			for ; written < chunks && err == nil; written++ {
				_, err = w.Write(make([]byte, chunkBytes))
			}
			return err
		})
		if err != failure || written > 3 {
			t.Errorf("with a failing destination: %v after %d of %d chunks", err, written, chunks)
		}
	}
}
