package member

import (
	"fmt"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// change returns the event of a put.
func change(t testing.TB, m *state.Machine, key string) []state.Outcome {
	t.Helper()
	applied, _ := m.Applied()
	out, err := m.Apply([]state.Entry{{Index: applied + 1, Term: 1, NeedsOutcomes: true, Commands: [][]byte{command(t, state.Put, &pb.PutRequest{Key: []byte(key), Value: []byte("v")})}}})
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// A person's change remains in the list although programs change keys beside it all the time.
func TestRareChanges_OutlastABulkLoad(t *testing.T) {
	m := memoryMachine(t)
	var r rareChanges
	now := time.Now()
	observe := func(key string) {
		for _, out := range change(t, m, key) {
			for i := range out.Events {
				if e := &out.Events[i]; isRare(e) {
					r.add(e, now)
				}
			}
		}
	}
	for i := range 2 * rareVersions {
		observe("/leader") // many versions
		now = now.Add(time.Minute)
		if i == rareVersions {
			observe("/config/checkout/limits.json")
		}
	}
	for i := range 3 * rareMax {
		observe(fmt.Sprintf("/jobs/%d/state", i))
	}
	observe("/config/colour")

	list := r.newest()
	if list[0].Key != "/config/colour" {
		t.Errorf("the newest is %v", list[0])
	}
	jobs, more, found := 0, 0, false
	for _, c := range list {
		if c.Key == "/config/checkout/limits.json" {
			found = true
		}
		if c.Key[:5] == "/jobs" {
			jobs++
			more += c.More
		}
	}
	if !found {
		t.Error("the change of a person is missing")
	}
	if jobs != warmHeat || jobs+more != 3*rareMax {
		t.Errorf("%d jobs are listed, and %d more counted", jobs, more)
	}
}

func TestRareChanges_ReadHistory(t *testing.T) {
	m := memoryMachine(t)
	var r rareChanges
	for i, key := range []string{"/config/colour", "/config/size"} {
		change(t, m, key)
		if err := r.read(m.View()); err != nil {
			t.Fatal(err)
		}
		if list := r.newest(); len(list) != i+1 || list[0].Key != key {
			t.Errorf("%v", list)
		}
	}
}

// BenchmarkRareChanges is the first request of a page, which reads the most.
func BenchmarkRareChanges(b *testing.B) {
	m := memoryMachine(b)
	for i := range rareHistory {
		change(b, m, fmt.Sprintf("/jobs/%d/state", i%1000))
	}
	for b.Loop() {
		var r rareChanges
		if err := r.read(m.View()); err != nil {
			b.Fatal(err)
		}
	}
}
