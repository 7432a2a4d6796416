package table

import (
	"encoding/binary"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestMemtable_GrowsOnlyAfterManyWrites(t *testing.T) {
	const full = 16 << 20
	opened, err := Open(Options{FS: vfs.NewMem(), Dir: "data", MemtableBytes: full, SplitKey: []byte{History}})
	if err != nil {
		t.Fatal(err)
	}
	defer opened.Close()
	b, rows := opened.Batch(), uint64(0)
	defer b.Close()
	// write returns the size of the memtable afterwards.
	write := func(bytes int) uint64 {
		t.Helper()
		value := make([]byte, 1000)
		for range bytes / len(value) / 100 {
			for range 100 {
				rows++
				b.Set(binary.BigEndian.AppendUint64([]byte{History}, rows), value)
			}
			if err := b.Commit(); err != nil {
				t.Fatal(err)
			}
		}
		if err := opened.Flush(); err != nil {
			t.Fatal(err)
		}
		return opened.(*disk).db.Metrics().MemTable.Size
	}

	if size := write(40 << 20); size > smallMemtableBytes {
		t.Errorf("after a short burst, the memtable has %d bytes", size)
	}
	if size := write(50 << 20); size != full {
		t.Errorf("after a long burst, the memtable has %d bytes", size)
	}
}

func TestRunningFlush_WaitsOnlyForTheCurrentFlush(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var f runningFlush
		f.wait()
		f.begin()
		ended := make(chan bool, 1)
		go func() {
			f.wait()
			ended <- true
		}()
		synctest.Wait()
		if len(ended) > 0 {
			t.Error("wait has returned during the flush")
		}
		f.end()
		f.begin()
		<-ended
	})
}
