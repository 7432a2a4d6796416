package member

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/server/memberinfo"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// A member that was opened without Options.Peers can still have other members in its state.
func TestCalls_FailWithoutPeers(t *testing.T) {
	m, err := Open(testOptions(vfs.NewMem(), true, keepAll))
	if err != nil {
		t.Fatal(err)
	}
	defer start(m).shutdown()
	const other = 0xb
	add := &commandpb.MemberAddRequest{ID: other, PeerURLs: []string{"http://localhost:1"}, IsLearner: true}
	command, err := state.Command{Kind: state.MemberAdd, Principal: state.Cluster, Request: add}.Append(nil)
	if err != nil {
		t.Fatal(err)
	}
	out, err := m.Configure(t.Context(), command, memberinfo.Change{Member: other, Vote: memberinfo.Learner})
	if err != nil || out.Refusal != nil {
		t.Fatal(err, out.Refusal)
	}

	if _, err := m.checksums.of(t.Context(), other, 0); err == nil {
		t.Error("got the checksums of an unreachable member")
	}
	if _, err := m.upgrades.supportedFormat(t.Context(), other); err == nil {
		t.Error("got the format of an unreachable member")
	}
	if size := (&snapshotSpace{node: &m.node}).clusterSize(t.Context()); size != 0 {
		t.Errorf("an unreachable member has %d bytes", size)
	}
}
