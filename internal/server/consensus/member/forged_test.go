package member

import (
	"encoding/binary"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// A false leader appends entries that the member cannot apply. The member
// continues, also after a restart.
func TestForgedEntries_DoNotStopAMember(t *testing.T) { synctest.Test(t, testForgedEntries) }

func testForgedEntries(t *testing.T) {
	frame := func(commands ...[]byte) []byte { // as in package replica
		b := append([]byte{1}, make([]byte, 8)...)
		b = append(b, 1, 1, byte(len(commands)))
		for _, c := range commands {
			b = append(binary.AppendUvarint(b, uint64(len(c))), c...)
		}
		return b
	}
	entries := []*raftpb.Entry{
		{Data: []byte("garbage")},
		{Data: frame(nil, []byte("garbage"), []byte{200, 0, 0}, []byte{byte(state.Txn), 0, 0, 0xff})},
		{Type: raftpb.EntryConfChangeV2.Enum(), Data: []byte("garbage")},
	}

	mem := vfs.NewCrashableMem()
	options := testOptions(mem, true, keepAll)
	members, err := proto.Marshal(&raftpb.ConfState{Voters: []uint64{testID}, Learners: []uint64{9}}) // 9 is the false leader
	if err != nil {
		t.Fatal(err)
	}
	options.Genesis.Configuration = members
	for round := range 3 {
		m, err := Open(options)
		if err != nil {
			t.Fatal(err)
		}
		r := start(m)
		put := command(t, state.Put, &pb.PutRequest{Key: []byte("a"), Value: []byte("b")})
		if _, err := r.Propose(t.Context(), put); err != nil {
			t.Fatal(err)
		}
		if round == 0 {
			// The forged entries must follow the last entry of the log. Once the member is idle, it has applied
			// that entry, and it appends no other before time passes or the test proposes one.
			synctest.Wait()
			at, term := uint64(r.View().Index), uint64(r.View().Term) // Status may be older
			for i, e := range entries {
				e.Index, e.Term = proto.Uint64(at+1+uint64(i)), proto.Uint64(term+1)
			}
			last := at + uint64(len(entries))
			r.replica.Step(&raftpb.Message{
				Type: raftpb.MsgApp.Enum(), From: proto.Uint64(9), To: proto.Uint64(testID), Term: proto.Uint64(term + 1),
				Index: &at, LogTerm: &term, Entries: entries, Commit: &last,
			})
			synctest.Wait()
			if applied := r.View(); uint64(applied.Index) != last || uint64(applied.Term) != term+1 {
				t.Errorf("applied entry %d of term %d, want the last forged one: %d of term %d", applied.Index, applied.Term, last, term+1)
			}
			if out, err := r.Propose(t.Context(), put); err != nil || out.Revision != 3 {
				t.Errorf("a put after the forged entries: revision %d, %v", out.Revision, err)
			}
			if applied := uint64(r.View().Index); applied <= last {
				t.Errorf("applied up to %d, the forged entries end at %d", applied, last)
			}
		}
		if err := r.shutdown(); err != nil {
			t.Fatal(err)
		}
		if options.Fresh = round == 1; options.Fresh { // the whole log is applied again
			if err := mem.RemoveAll(tableDir); err != nil {
				t.Fatal(err)
			}
		}
	}
}
