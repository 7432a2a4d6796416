package state_test

import (
	"bytes"
	"errors"
	"io"
	"testing"

	manifest "github.com/cockroachdb/pebble/v2/record"
	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// restoredTable has received a snapshot with so many leases that Pebble has flushed some before it got the keys.
type restoredTable struct {
	t       *testing.T
	fs      vfs.FS
	records [][]byte // of its manifest
}

const restoredLeases, restoredManifest = 20_000, "/table/table-000002/MANIFEST-000001"

func (r *restoredTable) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func newRestoredTable(t *testing.T) *restoredTable {
	r := &restoredTable{t: t, fs: vfs.NewMem()}
	source, err := state.Open(state.Options{Memory: state.NewMemory()})
	r.must(err)
	l, err := source.Load()
	r.must(err)
	for id := range state.LeaseID(restoredLeases) {
		r.must(l.AddLease(state.Lease{ID: id + 1, Granted: 60}))
	}
	r.must(l.Add(&state.Record{Revision: 2, Key: []byte("key"), Create: 2, Version: 1}))
	r.must(l.Finish(state.Genesis{Cluster: 1, Index: 1, Term: 1}))
	var snapshot bytes.Buffer
	_, err = source.WriteSnapshot(&snapshot)
	r.must(errors.Join(err, source.Close()))

	m, err := state.Open(state.Options{FS: r.fs, Dir: "/table", MemtableBytes: 256 << 10, NoCompactions: true})
	r.must(err)
	r.must(errors.Join(m.Restore(&snapshot), m.Close()))
	f, err := r.fs.Open(restoredManifest)
	r.must(err)
	defer f.Close()
	for records := manifest.NewReader(f, 0); ; {
		next, err := records.Next()
		if errors.Is(err, io.EOF) {
			return r
		}
		r.must(err)
		b, err := io.ReadAll(next)
		r.must(err)
		r.records = append(r.records, b)
	}
}

// openWith opens the table with another manifest. It fails the test if the table claims a state that it has only in part.
func (r *restoredTable) openWith(records [][]byte) (complete bool) {
	f, err := r.fs.Create(restoredManifest, vfs.WriteCategoryUnspecified)
	r.must(err)
	w := manifest.NewWriter(f)
	for _, b := range records {
		_, err := w.WriteRecord(b)
		r.must(err)
	}
	r.must(errors.Join(w.Close(), f.Close()))
	m, err := state.Open(state.Options{FS: r.fs, Dir: "/table", ReadOnly: true})
	if err != nil {
		return false
	}
	defer m.Close()
	v, leases := m.View(), 0
	for range v.Leases() {
		leases++
	}
	keys, err := v.Range(&pb.RangeRequest{Key: []byte("key")})
	if v.Index > 0 && (err != nil || len(keys.Pairs) != 1 || leases != restoredLeases) {
		r.t.Errorf("with %d of %d records, the table has %d keys and %d leases: %v", len(records), len(r.records), len(keys.Pairs), leases, err)
	}
	return v.Index > 0
}

func TestOpen_NeverServesAPartOfASnapshot(t *testing.T) {
	r := newRestoredTable(t)
	if !r.openWith(r.records) {
		t.Fatal("the intact table does not open")
	}
	for n := 1; n < len(r.records); n++ {
		r.openWith(r.records[:n]) // The disk has lost the last records,
		r.openWith(r.records[n:]) // or has written them over the first.
	}
}
