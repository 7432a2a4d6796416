package table

import (
	"bytes"
	"encoding/binary"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func requestsKey(mebibytes byte) []byte {
	return binary.BigEndian.AppendUint64([]byte{Requests}, uint64(mebibytes)<<20)
}

func TestFlush_DoesNotOverlapTheMiddleOfRequests(t *testing.T) {
	w := openHeads(t, vfs.NewMem())
	defer w.Close()
	write(t, w, func(b Batch) {
		b.Set([]byte{Meta}, nil)
		b.DeleteRange(requestsKey(0), requestsKey(1))
		b.Set(requestsKey(8), nil)
	})
	if err := w.Flush(); err != nil {
		t.Fatal(err)
	}
	files, err := w.tables()
	if err != nil || len(files) == 0 {
		t.Fatalf("%d files: %v", len(files), err)
	}
	for _, f := range files {
		first, middle, last := f.Smallest.UserKey, requestsKey(4), f.Largest.UserKey
		if bytes.Compare(first, middle) < 0 && bytes.Compare(middle, last) < 0 {
			t.Errorf("a file spans %x to %x", first, last)
		}
	}
}
