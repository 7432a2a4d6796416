package table

import (
	"encoding/binary"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestMemtable_GrowsOnlyWithManyFiles(t *testing.T) {
	const full = 16 << 20
	opened, err := Open(Options{FS: vfs.NewMem(), Dir: "data", MemtableBytes: full, FilesMax: 80, SplitKey: []byte{History}})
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

	for burst := range 4 {
		if size := write(20 << 20); size > smallMemtableBytes {
			t.Fatalf("after burst %d, the memtable has %d bytes", burst, size)
		}
		from, to := []byte{History}, []byte{History + 1}
		b.DeleteRange(from, to)
		if err := errors.Join(b.Commit(), opened.Compact(t.Context(), from, to)); err != nil {
			t.Fatal(err)
		}
		opened.(*disk).db.TestOnlyWaitForCleaning()
	}
	for len(*opened.(*disk).files.list.Load()) < 40 { // Pebble may merge the newest files
		write(1 << 20)
		opened.(*disk).db.TestOnlyWaitForCleaning()
	}
	if size := write(30 << 20); size != full {
		t.Errorf("with many files, the memtable has %d bytes", size)
	}
}

func TestFlush_NeverWaitsForDisabledCompactions(t *testing.T) {
	w, err := Open(Options{FS: vfs.NewMem(), Dir: t.TempDir(), SplitKey: []byte{History}, NoCompactions: true})
	if err != nil {
		t.Fatal(err)
	}
	const flushes = 70 // Each overlaps all earlier ones. Pebble would stall after 64.
	filled := make(chan struct{})
	go func() {
		defer close(filled)
		for n := range uint64(flushes) {
			fill(t, w, n, n+1)
		}
	}()
	select {
	case <-filled:
	case <-time.After(time.Minute):
		t.Fatal("a write waits for a compaction") // Close would wait for that write
	}
	defer w.Close()
	if n := w.(*disk).db.Metrics().Levels[0].Sublevels; n != flushes {
		t.Errorf("level 0 has %d sublevels, want one for each of the %d flushes", n, flushes)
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
