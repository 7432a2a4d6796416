package rowfile_test

import (
	"encoding/binary"
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/kvorum/kvorum/internal/server/storage/rowfile"
)

const rows = 2000

func key(n int) []byte {
	k := binary.BigEndian.AppendUint64([]byte{'k'}, uint64(n/4))
	return binary.BigEndian.AppendUint32(k, uint32(n%4))
}

type quiet struct{}

func (quiet) Infof(string, ...any)              {}
func (quiet) Errorf(string, ...any)             {}
func (quiet) Fatalf(format string, args ...any) { panic(fmt.Sprintf(format, args...)) }

// write writes the rows with even numbers and some deletions, and returns the name of their file.
func write(t testing.TB, fs vfs.FS, indexBlock int, deleted ...[]byte) string {
	t.Helper()
	o := &pebble.Options{FS: fs, Logger: quiet{}, DisableWAL: true, FormatMajorVersion: pebble.FormatValueSeparation}
	o.Levels[0].BlockSize, o.Levels[0].IndexBlockSize = 512, indexBlock
	db, err := pebble.Open("data", o)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	for n := 0; n < rows; n += 2 {
		if err := db.Set(key(n), fmt.Append(nil, "value ", n), pebble.NoSync); err != nil {
			t.Fatal(err)
		}
	}
	for _, key := range deleted {
		if err := db.Delete(key, pebble.NoSync); err != nil {
			t.Fatal(err)
		}
	}
	if err := db.Flush(); err != nil {
		t.Fatal(err)
	}
	tables, err := db.SSTables()
	if err != nil || len(tables[0]) != 1 {
		t.Fatal(tables, err)
	}
	return fs.PathJoin("data", tables[0][0].FileNum.String()+".sst")
}

func TestGet(t *testing.T) {
	for _, indexBlock := range []int{256, 1 << 20} { // an index of two levels, and of one
		fs := vfs.NewMem()
		f, err := rowfile.Open(fs, write(t, fs, indexBlock, key(rows)))
		if err != nil {
			t.Fatal(err)
		}
		for n := range rows + 10 {
			exists := n < rows && n%2 == 0
			value, found, err := f.Get(key(n), nil)
			if err != nil || found != exists || found && string(value) != fmt.Sprint("value ", n) {
				t.Fatalf("row %d: %q, %t, %v", n, value, found, err)
			}
		}
		if err := f.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

func TestGet_DamagedBlock(t *testing.T) {
	fs := vfs.NewMem()
	name := write(t, fs, 1<<20, key(rows))
	file, err := fs.OpenReadWrite(name, vfs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := file.WriteAt([]byte("damage"), 100); err != nil {
		t.Fatal(err)
	}
	f, err := rowfile.Open(fs, name)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if value, found, err := f.Get(key(0), nil); err == nil {
		t.Fatalf("%q, %t from a damaged block", value, found)
	}
	if _, found, err := f.Get(key(rows-2), nil); !found || err != nil {
		t.Fatal("a later block: ", found, err)
	}
}
