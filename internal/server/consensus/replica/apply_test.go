package replica

import (
	"context"
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/kvorum/kvorum/internal/server/consensus/wal"
)

// partialSum applies at most two entries in one call.
type partialSum struct {
	*sum
	most int // entries in one call
}

func (m *partialSum) Apply(entries []Entry) ([]uint64, error) {
	m.most = max(m.most, len(entries))
	return m.sum.Apply(entries[:min(2, len(entries))])
}

func TestApply_ContinuesWhereTheMachineStopped(t *testing.T) {
	machine := &partialSum{sum: newSum(1)}
	r, err := Open(machine, Options[uint64]{ID: 1, BatchBytes: 1, Log: LogOptions{Fresh: true, WAL: wal.Options{
		FS: vfs.NewMem(), Dir: "log",
	}}})
	if err != nil {
		t.Fatal(err)
	}
	s := r.Stepper()
	runUntilIdle(t, s)

	var all []*recorder
	for range 7 {
		w := &recorder{contexts: []context.Context{t.Context()}}
		r.ProposeAll(w, [][]byte{number(1)})
		all = append(all, w)
	}
	runUntilIdle(t, s)
	for i, w := range all {
		if want := fmt.Sprintf("[finish: [%d] <nil>]", i+1); fmt.Sprint(w.calls) != want {
			t.Errorf("command %d: %v, want %s", i, w.calls, want)
		}
	}
	if machine.most <= 2 {
		t.Errorf("no call received more than %d entries", machine.most)
	}
	if err := s.Stop(); err != nil {
		t.Error(err)
	}
}
