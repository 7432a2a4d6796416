package state_test

import (
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// stampedMachine returns a state machine whose revisions from 2 on have the given times, in seconds. A negative time is a
// timestamp without a new revision.
func stampedMachine(t *testing.T, seconds ...int64) *testMachine {
	m := newTestMachineWithFormat(t, state.Format, false)
	for _, c := range stampedPuts(seconds...) {
		m.apply(t, c)
	}
	return m
}

// stampedPuts returns the commands of stampedMachine.
func stampedPuts(seconds ...int64) (commands []state.Command) {
	for _, s := range seconds {
		if s > 0 {
			commands = append(commands, state.Command{Kind: state.Put, Request: &pb.PutRequest{Key: []byte("a")}})
		}
		commands = append(commands, stamp(1000*max(s, -s)))
	}
	return commands
}

func TestClock_RevisionsAt(t *testing.T) {
	type bounds map[int64][2]state.Revision // by time
	for _, test := range []struct {
		name  string
		times []int64
		now   int64
		want  bounds
	}{
		{"was ahead", []int64{100, 110, 9000, 130, 140}, 150,
			bounds{99: {0, 0}, 105: {2, 2}, 120: {3, 4}, 135: {5, 5}, 150: {6, 6}}},
		{"was ahead, and that time has passed", []int64{100, 9000, 9010, 130, 5000, 9008, 9020}, 9999,
			bounds{4000: {5, 5}, 9005: {3, 6}, 9015: {7, 7}}},
		{"was ahead twice", []int64{100, 9000, 120, 130, 9040, 150}, 160, bounds{125: {4, 4}, 140: {5, 6}, 155: {7, 7}}},
		{"no write since", []int64{100, 9000, -120}, 150, bounds{110: {2, 3}, 130: {3, 3}}},
		{"no write meanwhile", []int64{100, -9000, 120}, 150, bounds{110: {2, 2}, 130: {3, 3}}},
		{"stalled by an earlier version", []int64{100, 9000, 9000, 9000}, 150, bounds{140: {2, 5}}},
		{"was behind", []int64{9000, 9010, 5, 6, 9030}, 9050, bounds{8000: {0, 5}, 9005: {2, 2}, 9040: {6, 6}}},
		{"was behind twice", []int64{9000, 9010, 5, 9030, 5, 9050}, 9060, bounds{9005: {2, 2}}},
		{"had drifted", []int64{100, 110, 120, 130, 115, 125, 135}, 140, bounds{105: {2, 2}, 122: {4, 6}, 132: {7, 7}}},
		{"small skew", []int64{100, 110, 109, 120}, 140, bounds{109: {2, 2}, 110: {4, 4}}},
	} {
		t.Run(test.name, func(t *testing.T) {
			m, restored := stampedMachine(t, test.times...), stampedMachine(t)
			restore(t, restored.Machine, snapshot(t, m.Machine))
			for _, m := range []*testMachine{m, restored} {
				for at, want := range test.want {
					earliest, latest, err := state.Clock{View: m.View(), Now: 1000 * test.now}.RevisionsAt(1000 * at)
					if err != nil || earliest != want[0] || latest != want[1] {
						t.Errorf("at %d: %d to %d, %v; want %d", at, earliest, latest, err, want)
					}
				}
			}
		})
	}
}

// Versions up to 0.5.0 apply an earlier time as if it were the highest so far.
func TestClock_SetbacksKeepTheChecksum(t *testing.T) {
	corrected, stalled := stampedMachine(t, 100, 9000, 120, 130), stampedMachine(t, 100, 9000, 9000, 9000)
	for _, m := range []*testMachine{corrected, stalled} {
		m.apply(t, state.Command{Kind: state.Compact, Request: &pb.CompactionRequest{Revision: 4}})
		m.apply(t, state.Command{Kind: state.Compact, Request: &pb.CompactionRequest{Revision: 5}}) // removes the rows below 4
	}
	if corrected.View().Checksum != stalled.View().Checksum {
		t.Error("the checksums differ")
	}
	if left, err := (state.Clock{View: corrected.View(), Now: 140_000}).Setbacks(); err != nil || len(left) > 0 {
		t.Errorf("after the compaction: %v, %v", left, err)
	}
}

func TestClock_BackupsHaveTheCorrectedTimes(t *testing.T) {
	want := []int64{100, 900_000}
	m := stampedMachine(t, want...)
	for i := range int64(4100) { // more than a page
		want = append(want, 200+i)
	}
	for batch := range slices.Chunk(want[2:], 500) { // with the tag invariants, each batch checks all versions
		m.apply(t, stampedPuts(batch...)...)
	}
	s, err := m.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	var got []int64
	err = s.Times(1, func(_ state.Revision, time int64) bool {
		got = append(got, time/1000)
		return true
	})
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("%d times differ from the %d recorded ones: %v", len(got), len(want), err)
	}
}
