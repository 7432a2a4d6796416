package wal

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"syscall"
	"testing"
)

func newDiskThread(t *testing.T) *diskThread {
	thread := startDiskThread()
	if thread == nil {
		t.Skip("this system has no disk thread")
	}
	t.Cleanup(thread.stop)
	return thread
}

func TestAppendAndSync_WritesTheSameFilesWithADiskThread(t *testing.T) {
	write := func(withThread bool) map[string]string {
		dir := t.TempDir()
		o := Options{Dir: dir, SegmentBytes: 64 << 10, DiskThread: withThread, Salt: func() uint64 { return 1 }}
		l, err := Open(o, func(Position, Record) error { return nil })
		if err != nil {
			t.Fatal(err)
		}
		random := rand.New(rand.NewPCG(1, 2))
		for i := range 100 {
			r := Record{Type: 1, Data: bytes.Repeat([]byte{byte(i)}, random.IntN(5000))}
			if withThread {
				_, err = l.AppendAndSync(r)
			} else if _, err = l.Append(r); err == nil {
				err = l.Sync()
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		if err := l.Close(); err != nil {
			t.Fatal(err)
		}
		files := map[string]string{}
		names, _ := filepath.Glob(filepath.Join(dir, "*"+segmentSuffix))
		for _, name := range names {
			data, err := os.ReadFile(name)
			if err != nil {
				t.Fatal(err)
			}
			files[filepath.Base(name)] = string(data)
		}
		return files
	}
	want, got := write(false), write(true)
	if len(want) < 3 || len(got) != len(want) {
		t.Fatalf("%d segments with the thread, and %d without", len(got), len(want))
	}
	for name := range want {
		if got[name] != want[name] {
			t.Errorf("%s differs", name)
		}
	}
}

func TestDiskThread_ReportsErrors(t *testing.T) {
	thread := newDiskThread(t)
	for _, c := range []struct {
		flag        int
		write, sync error
	}{
		{os.O_RDONLY, syscall.EBADF, nil},
		{os.O_WRONLY, nil, syscall.EINVAL}, // the null device cannot be synced
		{os.O_RDONLY, syscall.EBADF, nil},
	} {
		f, err := os.OpenFile(os.DevNull, c.flag, 0)
		if err != nil {
			t.Fatal(err)
		}
		write, sync := thread.writeAndSync(f.Fd(), []byte("x"), 0)
		f.Close()
		if !errors.Is(write.err, c.write) || !errors.Is(sync.err, c.sync) {
			t.Errorf("got %v and %v, want %v and %v", write.err, sync.err, c.write, c.sync)
		}
	}
}

// The thread blocks in a raw system call between jobs, as it does on a hung disk.
func TestDiskThread_RunsBesideGarbageCollections(t *testing.T) {
	thread := newDiskThread(t)
	f, err := os.Create(filepath.Join(t.TempDir(), "f"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	collected := make(chan struct{})
	go func() {
		defer close(collected)
		for range 5 {
			runtime.GC()
			runtime.Stack(make([]byte, 1<<16), true)
		}
	}()
	for i, running := 0, true; running; i++ {
		want := bytes.Repeat([]byte{byte(i)}, 4096)
		write, sync := thread.writeAndSync(f.Fd(), bytes.Clone(want), 512)
		got := make([]byte, len(want))
		_, err := f.ReadAt(got, 512)
		if err = errors.Join(write.err, sync.err, err); err != nil || !bytes.Equal(got, want) {
			t.Fatalf("write %d was not read back: %v", i, err)
		}
		select {
		case <-collected:
			running = false
		default:
		}
	}
	runtime.GC()
}
