package state_test

import (
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/feature/queue/queueplan"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// Logs contain these bytes, and members of different versions exchange them. They are part of format 11, so never update them.
func TestQueue_CommandsNeverChangeTheirEncoding(t *testing.T) {
	job := &queuepb.Job{Body: []byte("b"), Delay: 12, Attempts: 13, LengthMax: 14, Key: []byte("k"), KeyTtl: 16}
	claimant := &queuepb.Claimant{Name: []byte("w"), Seconds: 12, Random: 13, Lease: 14}
	for want, command := range map[string]state.Command{
		"\x1c\x00\x00" + "\x0a\x01q" + "\x12\x0e\x0a\x01b\x10\x0c\x18\x0d\x20\x0e\x2a\x01k\x30\x10" + "\x18\x03\x20\x04\x28\x05\x30\x06\x38\x01": {
			Kind:    queueplan.EnqueueKind,
			Request: &queuepb.EnqueueCommand{Prefix: []byte("q"), Job: job, Time: 3, Due: 4, DelayLease: 5, KeyLease: 6, OnlyKnown: true},
		},
		"\x1d\x00\x00" + "\x0a\x01q\x10\x02" + "\x1a\x09\x0a\x01w\x10\x0c\x18\x0d\x20\x0e": {
			Kind:    queueplan.ClaimKind,
			Request: &queuepb.ClaimCommand{Prefix: []byte("q"), Time: 2, Claimants: []*queuepb.Claimant{claimant}},
		},
	} {
		if got, err := command.Append(nil); err != nil || string(got) != want {
			t.Errorf("%T is encoded as %q (%v), want %q", command.Request, got, err, want)
		}
	}
}

// The script "queue" pins single commands. This test pins the searches of a long queue, which also decide how many jobs a command buries.
// Its result is part of format 11, so never update it.
func TestQueue_PlansOfALongQueueNeverChange(t *testing.T) {
	const want uint64 = 0x8325173f25b0490c
	m := newTestMachineWithFormat(t, 11, false)
	defer m.Close()
	random, events := rand.NewPCG(11, 11), fnv.New64a()
	below := func(n uint64) int64 { return int64(random.Uint64() % n) }
	prefix := []byte("q/")
	for round := range int64(8) {
		lease := round + 1
		commands := []state.Command{{Kind: state.LeaseGrant, Request: &pb.LeaseGrantRequest{ID: lease, TTL: 60}}}
		if round%2 == 1 { // this frees claimed and delayed jobs
			commands = append(commands, state.Command{Kind: state.LeaseRevoke, Request: &pb.LeaseRevokeRequest{ID: round}})
		}
		for i := range int64(200) {
			job := &queuepb.Job{Attempts: 1 + below(20)/19, Delay: below(2), LengthMax: 1e6}
			commands = append(commands, state.Command{
				Kind: queueplan.EnqueueKind, Request: &queuepb.EnqueueCommand{Prefix: prefix, Job: job, Time: i, DelayLease: lease},
			})
			if i%8 == 7 {
				claim := &queuepb.ClaimCommand{Prefix: prefix, Time: i}
				for range 1 + below(16) {
					claim.Claimants = append(claim.Claimants, &queuepb.Claimant{Seconds: 30, Random: i, Lease: lease})
				}
				commands = append(commands, state.Command{Kind: queueplan.ClaimKind, Request: claim})
			}
		}
		for _, o := range m.apply(t, commands...) {
			if o.Refusal != nil {
				t.Fatal(o.Refusal)
			}
			for _, e := range o.Events {
				fmt.Fprintln(events, event(e))
			}
			if r, ok := o.Response.(*queuepb.ClaimResponse); ok {
				fmt.Fprintln(events, r.Incomplete)
			}
		}
	}
	if dead := m.View().KeyCount(state.Span{Key: []byte("q/dead/"), End: []byte("q/dead0")}); events.Sum64() != want || dead == 0 {
		t.Errorf("the events have the hash %#x, want %#x; %d jobs are dead", events.Sum64(), want, dead)
	}
}

// The checksum covers the records of requests too, which no script shows. It is part of format 11, so never update it.
func TestQueue_RecordsOfFormat11NeverChange(t *testing.T) {
	const want uint64 = 0x543dc053e9602035
	m := newTestMachineWithFormat(t, 11, false)
	defer m.Close()
	prefix := []byte("q/")
	enqueue := func(job *queuepb.Job) state.Command {
		return state.Command{Kind: queueplan.EnqueueKind, Request: &queuepb.EnqueueCommand{Prefix: prefix, Job: job, Time: 1, KeyLease: 1}}
	}
	claim := func(leases ...int64) state.Command {
		c := &queuepb.ClaimCommand{Prefix: prefix, Time: 2}
		for _, lease := range leases {
			c.Claimants = append(c.Claimants, &queuepb.Claimant{Seconds: 30, Random: 7, Lease: lease})
		}
		return state.Command{Kind: queueplan.ClaimKind, Request: c}
	}
	for i, c := range []state.Command{
		{Kind: state.LeaseGrant, Request: &pb.LeaseGrantRequest{ID: 1, TTL: 60}},
		{Kind: state.LeaseGrant, Request: &pb.LeaseGrantRequest{ID: 2, TTL: 60}},
		claim(), claim(1),
		enqueue(&queuepb.Job{Attempts: 1, LengthMax: 9, Key: []byte("k")}), enqueue(&queuepb.Job{Attempts: 1, LengthMax: 9, Key: []byte("k")}),
		enqueue(&queuepb.Job{Attempts: 1, LengthMax: 1}),
		enqueue(&queuepb.Job{Attempts: 2, LengthMax: 9}), enqueue(&queuepb.Job{Attempts: 2, LengthMax: 9}),
		claim(2, 3), claim(2, 2),
		{Kind: state.LeaseRevoke, Request: &pb.LeaseRevokeRequest{ID: 2}},
		claim(1, 1, 1),
	} {
		c.Identify(fmt.Sprint(i), prefix, requestid.Position{})
		m.apply(t, c)
	}
	if got := m.View().Checksum; got != want {
		t.Errorf("the checksum is %#x, want %#x", got, want)
	}
}
