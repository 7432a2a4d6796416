package table

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/atomicfs"
)

// Each start writes a new manifest with two records.
func TestOpen_RejectsFilesWithoutTheLastSequenceNumber(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, rows := range []uint64{0, 10} {
		o := Options{FS: vfs.NewMem(), Dir: "data", SplitKey: []byte{History}, NoCompactions: true}
		w, err := Open(o)
		must(err)
		fill(t, w, 0, rows)
		must(w.Close())
		w, err = Open(o)
		must(err)
		must(w.Close())

		dir, err := currentFolder(o)
		must(err)
		name, err := atomicfs.ReadMarker(o.FS, dir, "manifest")
		must(err)
		f, err := o.FS.OpenReadWrite(o.FS.PathJoin(dir, name), vfs.WriteCategoryUnspecified)
		must(err)
		info, err := f.Stat()
		must(err)
		_, err = f.WriteAt([]byte{0xff}, info.Size()-2)
		must(err)
		must(f.Close())

		o.ReadOnly = true
		w, err = Open(o)
		if err == nil {
			must(w.Close())
		}
		if (err != nil) != (rows > 0) { // A crash may leave a new table with one record.
			t.Errorf("%d rows: %v", rows, err)
		}
	}
}
