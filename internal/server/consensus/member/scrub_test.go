package member

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/server/memberinfo"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

func TestScrub_SurvivesPowerLoss(t *testing.T) {
	testenv.Full(t)
	seed := testenv.Seed(t)
	o := &powerTest{t: t, seed: seed, keep: 1000, flush: 1000, each: 1, again: 16, scrub: true}
	o.load = load{seed: seed, proposers: 2, commands: 5, large: 4}
	if testing.Short() {
		o.each = 7
	}
	if err := o.run(); err != nil {
		t.Fatalf("-seed %d: %v", seed, err)
	}
	t.Logf("seed %d: %d power losses, %d during recovery", seed, o.mu.first, o.mu.second)
}

// A member may fail after the scrub has begun.
func TestScrub_KeepsTheLogForAMemberThatLacksIt(t *testing.T) {
	fs := vfs.NewMem()
	m, err := Open(testOptions(fs, true, keepAll))
	if err != nil {
		t.Fatal(err)
	}
	r := start(m)
	defer r.shutdown()
	const absent = 0xb
	configure := func(kind state.Kind, request proto.Message, vote memberinfo.Vote) {
		t.Helper()
		command, err := state.Command{Kind: kind, Principal: state.Cluster, Request: request}.Append(nil)
		if err != nil {
			t.Fatal(err)
		}
		out, err := m.Configure(t.Context(), command, memberinfo.Change{Member: absent, Vote: vote})
		if err != nil || out.Refusal != nil {
			t.Fatal(err, out.Refusal)
		}
	}
	add := &commandpb.MemberAddRequest{ID: absent, PeerURLs: []string{"http://localhost:1"}, IsLearner: true}
	configure(state.MemberAdd, add, memberinfo.Learner)
	if _, err := m.StartScrub(t.Context()); err == nil || !strings.Contains(err.Error(), "member remove b") {
		t.Errorf("a scrub without a member: %v", err)
	}
	if state := m.scrubber.get().State; state != memberinfo.ScrubIdle {
		t.Errorf("a refused scrub is %s", state)
	}
	hasLog := func() bool {
		_, err := fs.Stat(logDir + "/0000000000000001.wal")
		return err == nil
	}

	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- m.scrubber.scrub(ctx) }()
	wait.For(t, "the scrub to wait", func() bool { return strings.Contains(m.scrubber.get().Step, "all members") })
	cancel()
	if err := <-ended; err == nil || !hasLog() {
		t.Fatalf("the scrub has not waited for the member: %v", err)
	}

	configure(state.MemberRemove, &pb.MemberRemoveRequest{ID: absent}, memberinfo.NoMember)
	if err := m.scrubber.scrub(t.Context()); err != nil || hasLog() {
		t.Fatalf("the log remains without the member: %v", err)
	}
}

// runScrubbing runs a load concurrently with a scrub, and then scrubs what the load has written.
func (l load) runScrubbing(t testing.TB, m *Member, h *history) error {
	scrubbed := make(chan error, 1)
	go func() { scrubbed <- m.scrubber.scrub(t.Context()) }()
	return errors.Join(l.run(t, m, h), <-scrubbed, m.scrubber.scrub(t.Context()))
}
