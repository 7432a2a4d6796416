package member

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/server/memberinfo"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

func TestHold_OutlivesItsMemberUntilAnotherOneReleasesIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const holder = 99
		m := reopenWithHold(t, state.ServingFormat, state.Member{ID: holder, PeerURLs: []string{"http://localhost:1"}, Learner: true})
		r := start(m)
		defer func() { check(t, r.shutdown()) }()
		go m.identity.announceHold(t.Context()) // Run starts it only for a member with a network
		time.Sleep(5 * time.Second)             // until it leads
		check(t, m.propose(t.Context(), state.Command{Kind: state.Publish, Request: m.identity.publication("m1", nil)}))
		wantAfterSetting := func(hold bool, reason string) {
			t.Helper()
			m.SetHoldFormat(hold)
			time.Sleep(5 * time.Second)
			_, err := m.upgrades.supportedFormat(t.Context(), m.self())
			if (err == nil) != (reason == "") || (err != nil && !strings.Contains(err.Error(), reason)) {
				t.Errorf("with the flag %v, the format is held by %v, want %q", hold, err, reason)
			}
		}
		wantAfterSetting(false, "")

		publication := &pb.Member{ID: holder, Name: "holder"}
		state.DescribeRun(publication, state.Run{Member: holder, Incarnation: 1, Token: 1, HoldsFormat: true}, lineage.Lineage{})
		check(t, m.propose(t.Context(), state.Command{Kind: state.Publish, Request: publication}))
		removal, err := state.Command{Kind: state.MemberRemove, Principal: state.Cluster, Request: &pb.MemberRemoveRequest{ID: holder}}.Append(nil)
		check(t, err)
		_, err = m.Configure(t.Context(), removal, memberinfo.Change{Member: holder, Vote: memberinfo.NoMember})
		check(t, err)

		wantAfterSetting(false, "of a removed member")
		wantAfterSetting(true, "was started with --hold-format")
		wantAfterSetting(false, "")
	})
}
