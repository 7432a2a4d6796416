package host

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/system/fileio"
)

func TestProblems(t *testing.T) {
	const gib = 1 << 30
	for _, tt := range []struct {
		facts Facts
		want  string // titles; ! marks urgent ones
	}{
		{Facts{}, ""},
		{Facts{FileSystem: "ext4", DiskBytes: 100 * gib, DiskFree: 11 * gib, Swapped: 1 << 20}, ""},
		{Facts{DiskBytes: 1000 * gib, DiskFree: 11 * gib}, ""},
		{Facts{DiskBytes: 100 * gib, DiskFree: 9 * gib}, "has only 9.0 GiB free on its disk"},
		{Facts{DiskBytes: 100 * gib, DiskFree: 1 * gib}, "!has only 1.0 GiB free on its disk"},
		{Facts{DiskBytes: 100 * gib}, "!has only 0 B free on its disk"},
		{Facts{SyncMS: 30, Files: 800, FilesMax: 1000}, ""},
		{Facts{SyncMS: 31}, "takes 31 ms to sync its disk"},
		{Facts{SyncMS: 201, Files: 801, FilesMax: 1000}, "!takes 201 ms to sync its disk, !has 801 files and connections open, of 1000"},
		{Facts{Inodes: 1e6, InodesFree: 10_000, Connections: 80, ConnectionsMax: 100, Memory: 3 * gib, MemoryAtStart: 4 * gib}, ""},
		{Facts{Inodes: 200, InodesFree: 19}, "has only 19 free inodes on its disk"},
		{Facts{Inodes: 200}, "!has only 0 free inodes on its disk"},
		{Facts{Connections: 81, ConnectionsMax: 100}, "!has 81 connections open, of 100"},
		{Facts{Memory: gib, MemoryAtStart: 4 * gib}, "may use only 1.0 GiB of memory, but started with 4.0 GiB"},
		{Facts{FileSystem: "tmpfs"}, "!keeps its data in memory (tmpfs)"},
		{Facts{FileSystem: "overlay"}, "!keeps its data in its container (overlay)"},
		{Facts{FileSystem: "fuse"}, "keeps its data on a FUSE file system (fuse)"},
		{Facts{FileSystem: "nfs", Swapped: gib}, "keeps its data on a network file system (nfs), has 1.0 GiB of its memory in swap"},
	} {
		var got []string
		for _, p := range tt.facts.Problems() {
			title := p.Title
			if p.Urgent {
				title = "!" + title
			}
			got = append(got, title)
		}
		if all := strings.Join(got, ", "); all != tt.want {
			t.Errorf("%+v: got %q, want %q", tt.facts, all, tt.want)
		}
	}
}

func TestLook_KnowsTheDisk(t *testing.T) {
	f := Look(t.TempDir())
	if f.DiskBytes <= 0 || f.DiskFree <= 0 || f.DiskFree > f.DiskBytes {
		t.Errorf("%+v", f)
	}
	if missing := Look("/does/not/exist"); missing.DiskBytes != 0 {
		t.Errorf("a missing directory has %+v", missing)
	}
}

func TestIsRunning(t *testing.T) {
	dir := t.TempDir()
	if _, err := IsRunning(dir); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("without a lock file: %v", err)
	}
	f, err := os.Create(filepath.Join(dir, "LOCK"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	expect := func(want bool) {
		t.Helper()
		if running, err := IsRunning(dir); err != nil || running != want {
			t.Errorf("running: %v, %v, want %v", running, err, want)
		}
	}
	expect(false)
	if err := fileio.Lock(f); err != nil {
		t.Fatal(err)
	}
	expect(true)
	f.Close()
	expect(false)
}

func TestSyncTime_LeavesNoFile(t *testing.T) {
	dir := t.TempDir()
	if took, err := SyncTime(dir); err != nil || took <= 0 {
		t.Errorf("%v, %v", took, err)
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("%v, %v", left, err)
	}
}
