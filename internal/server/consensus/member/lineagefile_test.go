package member

import (
	"bytes"
	"reflect"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/kvorum/kvorum/internal/protocol/lineage"
)

func TestHistoryFile_BelongsToOneLog(t *testing.T) {
	f := lineageFile{FS: vfs.NewMem(), Dir: "/", Identity: logIdentity(1, 2)}
	want := lineage.Lineage{ID: lineage.ID{1}}.Fork(7)
	want.ID = lineage.ID{2}
	if err := f.write(want); err != nil {
		t.Fatal(err)
	}
	if got := f.read(); !reflect.DeepEqual(got, want) {
		t.Errorf("read %v", got)
	}
	f.Identity = logIdentity(1, 3)
	if got := f.read(); !got.ID.IsZero() {
		t.Errorf("another member has read %v", got)
	}
}

func FuzzHistoryFile(f *testing.F) {
	var file lineageFile
	f.Add(file.encode(lineage.Lineage{ID: lineage.ID{1}}))
	f.Add([]byte{1})
	f.Fuzz(func(t *testing.T, b []byte) {
		if l := file.decode(b); !l.ID.IsZero() && !bytes.Equal(file.encode(l), b) {
			t.Errorf("%x is decoded as %v", b, l)
		}
	})
}
