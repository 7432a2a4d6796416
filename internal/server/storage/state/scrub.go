package state

import (
	"errors"

	"github.com/kvorum/kvorum/internal/server/storage/state/internal/table"
)

// ScrubStatus is the result of a step of Machine.Scrub.
type ScrubStatus = table.ScrubStatus

// Values of ScrubStatus.Wait.
const (
	ScrubWaitsForReaders     = table.ForReaders
	ScrubWaitsForCompactions = table.ForCompactions
)

// Scrub returns a function that removes what Sweep has deleted from the files, in steps. The caller repeats it until
// it is done or fails. It may run concurrently with all other methods.
func (m *Machine) Scrub() (step func(Canceler) (ScrubStatus, error)) {
	t, ok := m.View().core.table.(table.OnDisk)
	if !ok {
		return func(Canceler) (ScrubStatus, error) { return ScrubStatus{Done: true}, nil }
	}
	s := t.Scrub()
	return func(ctx Canceler) (ScrubStatus, error) {
		status, err := s.Step(ctx)
		if errors.Is(err, table.ErrClosed) {
			err = errors.New("a snapshot from the leader has replaced the data")
		}
		return status, err
	}
}
