package state_test

import (
	"bytes"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/kvorum/kvorum/internal/feature/queue/queueplan"
	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/testenv"
)

// requests contains the message of each kind of command that has one.
var requests = map[state.Kind]proto.Message{
	state.Put: &pb.PutRequest{}, state.DeleteRange: &pb.DeleteRangeRequest{}, state.Txn: &pb.TxnRequest{},
	state.Compact: &pb.CompactionRequest{}, state.Alarm: &pb.AlarmRequest{}, state.Publish: &pb.Member{},
	state.MemberAdd: &commandpb.MemberAddRequest{}, state.MemberRemove: &pb.MemberRemoveRequest{},
	state.MemberUpdate: &pb.MemberUpdateRequest{}, state.MemberPromote: &pb.MemberPromoteRequest{},
	state.LeaseGrant: &pb.LeaseGrantRequest{}, state.LeaseRevoke: &pb.LeaseRevokeRequest{},
	state.LeaseExpire: &commandpb.LeaseExpireRequest{}, state.LeaseCheckpoint: &pb.LeaseCheckpointRequest{},
	state.FollowSource: &commandpb.FollowRequest{}, state.Timestamp: &commandpb.TimestampRequest{},
	state.Downgrade: &pb.DowngradeRequest{}, state.Auth: &commandpb.AuthRequest{}, state.Administer: &commandpb.AdminRequest{},
	state.OwnPassword: &commandpb.AuthChange{}, queueplan.EnqueueKind: &queuepb.EnqueueCommand{}, queueplan.ClaimKind: &queuepb.ClaimCommand{},
	queueplan.AddKind: &queuepb.AddCommand{}, queueplan.AdvanceKind: &queuepb.AdvanceCommand{},
	state.WitnessAdd: &commandpb.MemberAddRequest{}, state.ReplicaAdd: &commandpb.MemberAddRequest{},
}

// fill sets the fields of a message to random values, most of them invalid.
func (r generator) fill(m protoreflect.Message, depth int) {
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		switch {
		case r.IntN(3) == 0 || f.Message() != nil && depth == 0:
		case f.IsList():
			for range r.IntN(4) {
				if value := m.Mutable(f).List().NewElement(); f.Message() != nil {
					r.fill(value.Message(), depth-1)
					m.Mutable(f).List().Append(value)
				} else {
					m.Mutable(f).List().Append(r.value(f))
				}
			}
		case f.Message() != nil:
			r.fill(m.Mutable(f).Message(), depth-1)
		default:
			m.Set(f, r.value(f))
		}
	}
}

func (r generator) value(f protoreflect.FieldDescriptor) protoreflect.Value {
	numbers := []int64{0, 1, 2, 3, 7, -1, math.MaxInt64, math.MinInt64}
	n := numbers[r.IntN(len(numbers))]
	text := []string{"", "\x00", "a", "b", "c", "key", "/v2/a", "/v2/a/b", "http://a"}[r.IntN(9)]
	switch f.Kind() {
	case protoreflect.BoolKind:
		return protoreflect.ValueOfBool(n%2 == 0)
	case protoreflect.EnumKind:
		return protoreflect.ValueOfEnum(protoreflect.EnumNumber(n))
	case protoreflect.Int32Kind:
		return protoreflect.ValueOfInt32(int32(n))
	case protoreflect.Int64Kind:
		return protoreflect.ValueOfInt64(n)
	case protoreflect.Uint32Kind:
		return protoreflect.ValueOfUint32(uint32(n))
	case protoreflect.Uint64Kind:
		return protoreflect.ValueOfUint64(uint64(n))
	case protoreflect.StringKind:
		return protoreflect.ValueOfString(text)
	}
	return protoreflect.ValueOfBytes([]byte(text))
}

// invalidCommand returns a command with random fields or damaged bytes. Most are
// invalid.
func (r generator) invalidCommand(t testing.TB) (b []byte) {
	kind := state.Kind(1 + r.IntN(int(queueplan.AdvanceKind)))
	c := r.command(r.Int64N(50), r.Int64N(10))
	switch m := requests[kind]; {
	case r.IntN(3) == 0:
	case kind == state.RaiseFormat:
		q := state.FormatRequest{Format: uint32(r.IntN(state.Format + 1))}
		for id := range state.MemberID(r.IntN(4)) {
			q.Members = append(q.Members, id+1)
		}
		c = state.Command{Kind: kind, Encoded: q.Append(nil)}
	case kind == state.ExpireRequests:
		c = expireRequests(r.Uint64N(200))
	case m != nil:
		m = proto.Clone(m)
		r.fill(m.ProtoReflect(), 4)
		c = state.Command{Kind: kind, Request: m}
	}
	if r.IntN(4) == 0 { // different requests get the same digest, so records are replayed for the wrong ones
		c.Identify(fmt.Sprint(r.IntN(20)), nil, requestid.Position{Offset: r.Uint64N(2) * r.Uint64N(400)})
	}
	b = encode(t, c)
	defer func() {
		if !state.Supported(b) {
			b[0] = 0 // such a command never enters the log
		}
	}()
	switch r.IntN(6) {
	case 0:
		b[r.IntN(len(b))] ^= 1 << r.IntN(8)
	case 1:
		b = b[:r.IntN(len(b))]
	case 2:
		b = append(b, b[r.IntN(len(b)):]...)
	case 3:
		b[0] = byte(kind)
	}
	return b
}

// checkEntries applies entries with these commands to two machines of each format. Neither may
// fail, and both must have the same state, although the second applies the entries in other
// batches, with and without outcomes, and restarts in between.
func checkEntries(t testing.TB, r generator, entries [][][]byte) {
	for format := uint32(1); format <= state.Format; format++ {
		one, other := newTestMachineWithFormat(t, format, false), newTestMachineWithFormat(t, format, false)
		defer func() { one.Close(); other.Close() }()
		var log []state.Entry
		for i, commands := range entries {
			log = append(log, state.Entry{Index: state.Index(i + 2), Term: 1, Commands: commands, NeedsOutcomes: true})
			if i%7 == 0 {
				log[i].Configuration = fmt.Append(nil, "configuration ", i)
			}
			if _, err := one.Apply(log[i:]); err != nil {
				t.Fatalf("format %d: entry %x: %v", format, commands, err)
			}
		}
		for rest := log; len(rest) > 0; {
			batch := slices.Clone(rest[:1+r.IntN(min(len(rest), 10))])
			rest = rest[len(batch):]
			for i := range batch {
				batch[i].NeedsOutcomes = r.IntN(2) == 0
			}
			if _, err := other.Apply(batch); err != nil {
				t.Fatalf("format %d: %v", format, err)
			}
			if r.IntN(4) == 0 {
				if err := other.Flush(); err != nil {
					t.Fatal(err)
				}
				other.crash(t, 0)
			}
		}
		if a, b := hashes(t, one.Machine), hashes(t, other.Machine); a != b {
			t.Fatalf("format %d: %s in single entries, %s in batches: %x", format, a, b, entries)
		}
	}
}

func TestApply_SurvivesRandomEntries(t *testing.T) {
	testenv.SingleGoroutine(t)
	runs := testenv.ByTier(15, 150, 1500)
	first := testenv.Seed(t)
	for run := range runs {
		seed := first + uint64(run)
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			r := generator{rand.New(rand.NewPCG(seed, 0))}
			entries := make([][][]byte, 60)
			for i := range entries {
				for range r.IntN(4) {
					entries[i] = append(entries[i], r.invalidCommand(t))
				}
			}
			checkEntries(t, r, entries)
		})
	}
}

// FuzzEntries splits its input into commands. Before each is a byte with its length; a length that
// is divisible by 3 ends the entry.
func FuzzEntries(f *testing.F) {
	r := generator{rand.New(rand.NewPCG(1, 2))}
	for range 100 {
		var seed []byte
		for range 5 {
			if c := r.invalidCommand(f); len(c) < 0xf0 {
				seed = append(append(seed, byte(len(c))), c...)
			}
		}
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, input []byte) {
		entries := [][][]byte{nil}
		for in := bytes.NewBuffer(input); in.Len() > 0; {
			size, _ := in.ReadByte()
			last := len(entries) - 1
			if c := bytes.Clone(in.Next(int(size))); state.Supported(c) {
				entries[last] = append(entries[last], c)
			}
			if size%3 == 0 {
				entries = append(entries, nil)
			}
		}
		checkEntries(t, generator{rand.New(rand.NewPCG(uint64(len(input)), 0))}, entries)
	})
}
