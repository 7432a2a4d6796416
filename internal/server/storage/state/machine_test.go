package state_test

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

func snapshot(t testing.TB, m *state.Machine) []byte {
	t.Helper()
	var buf bytes.Buffer
	index, err := m.WriteSnapshot(&buf)
	if err != nil {
		t.Fatal(err)
	}
	if applied, _ := m.Applied(); index != applied {
		t.Fatalf("snapshot of index %d, applied %d", index, applied)
	}
	return buf.Bytes()
}

func restore(t testing.TB, m *state.Machine, snapshot []byte) {
	t.Helper()
	if err := m.Restore(bytes.NewReader(snapshot)); err != nil {
		t.Fatal(err)
	}
}

// hashes returns all hashes and checksums that members compare.
func hashes(t testing.TB, m *state.Machine) string {
	t.Helper()
	v := m.View()
	kv, err := v.HashKV(0)
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("index %d revision %d compacted %d kv %08x all %016x configuration %q",
		v.Index, v.Revision, v.Compacted, kv.Hash, v.Checksum, v.Configuration)
}

var errCompacted = fault.Compacted

// A read that began before a snapshot replaced the table returns the new state.
func TestRange_ContinuesAfterRestore(t *testing.T) {
	ahead := newTestMachine(t, true)
	defer ahead.Close()
	behind := newTestMachine(t, true)
	defer behind.Close()
	put := func(b *testMachine, value string) {
		// More than is kept in memory.
		b.apply(t, state.Command{Kind: state.Put, Request: &pb.PutRequest{Key: []byte("/a"), Value: []byte(strings.Repeat(value, 1000))}})
	}
	put(behind, "1")
	old := behind.View()
	for range 3 {
		put(ahead, "2")
	}
	restore(t, behind.Machine, snapshot(t, ahead.Machine))

	q := &pb.RangeRequest{Key: []byte("/a")}
	a, err := old.Range(q)
	if err != nil || a.Revision != 4 || !bytes.Contains(a.Pairs[0], []byte("222")) {
		t.Errorf("range: %v at revision %d", err, a.Revision)
	}
	txn, err := old.Txn(&pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: q}}}})
	if err != nil || txn.Header.Revision != 4 {
		t.Errorf("transaction: %v %v", err, txn.GetHeader())
	}
	if n, at, err := old.Node("/a", false); err != nil || at != 4 || n.Value[0] != '2' {
		t.Errorf("node: %v at revision %d", err, at)
	}
	if hash, err := old.HashKV(0); err != nil || hash.HashRevision != 4 {
		t.Errorf("hash: %v %v", err, hash)
	}
	if changes, err := old.TreeChanges(2); err != nil || len(changes) != 1 {
		t.Errorf("changes: %v %v", err, changes)
	}
}
