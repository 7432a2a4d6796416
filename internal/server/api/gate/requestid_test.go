package gate

import (
	"encoding/binary"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// machineBackend is a Backend that has only a view.
type machineBackend struct {
	Backend
	machine *state.Machine
}

func (b machineBackend) View() *state.View { return b.machine.View() }

// A member freezes with an attempt in its socket. It wakes after the record has expired, and catches up before it reads
// the attempt.
func TestRequestIDs_RejectTheCopyOfAFrozenMember(t *testing.T) {
	for _, appliedBeforeFreeze := range []bool{false, true} {
		m, err := state.Open(state.Options{Memory: state.NewMemory()})
		if err == nil {
			err = m.Bootstrap(state.Genesis{Cluster: 1, Format: state.Format, Index: 1, Term: 1, Members: []state.Member{{ID: 1}}})
		}
		if err != nil {
			t.Fatal(err)
		}
		apply := func(c state.Command) *fault.Fault {
			encoded, _ := c.Append(nil)
			outcomes, err := m.Apply([]state.Entry{{Index: m.View().Index + 1, Term: 1, Commands: [][]byte{encoded}}})
			if err != nil {
				t.Fatal(err)
			}
			return outcomes[0].Refusal
		}
		ids, now := &RequestIDs{backend: machineBackend{machine: m}}, time.Now()
		attempt := func() *fault.Fault {
			w := Write{command: state.Command{Kind: state.Put, Request: &pb.PutRequest{Key: []byte("a")}}, sent: []byte{}, began: now}
			if err := ids.identify(metadata.NewIncomingContext(t.Context(), metadata.Pairs(requestid.Header, "id")), &w); err != nil {
				t.Fatal(err)
			}
			return apply(w.command)
		}

		ids.past.Store(ids.sample())
		if refusal := attempt(); refusal != nil {
			t.Fatal(refusal)
		}
		if appliedBeforeFreeze {
			ids.past.Store(ids.sample())
			now = now.Add(requestid.Retention)
		}
		apply(state.Command{Kind: state.ExpireRequests, Encoded: binary.BigEndian.AppendUint64(nil, 1)})
		if refusal := attempt(); refusal != fault.AttemptTooOld {
			t.Errorf("applied before the freeze: %v: the late attempt got %v", appliedBeforeFreeze, refusal)
		}
	}
}

func TestRecordAges_FollowTheRateOfWrites(t *testing.T) {
	const bound = 8 << 20
	var ages recordAges
	var records state.Requests
	now := time.Unix(0, 0)
	for _, phase := range []struct {
		bytesPerSecond uint64
		want           time.Duration
	}{
		{bound / 1000, 0}, {bound / 32, 32 * time.Second}, {bound / 256, 256 * time.Second}, {bound / 1000, 0}, {0, 0},
	} {
		var got time.Duration
		for range 1200 {
			now = now.Add(time.Second)
			records.End.Offset += phase.bytesPerSecond
			records.Start = records.End.Offset - min(records.End.Offset, bound)
			got = ages.observe(records, now)
		}
		if got != phase.want || len(ages) > 602 {
			t.Errorf("%d bytes a second: the lifetime is %v with %d samples, want %v", phase.bytesPerSecond, got, len(ages), phase.want)
		}
	}
}
