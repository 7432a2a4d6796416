package state

// Old history is the history that the leader compacts as soon as its space is needed, so it must not cause a refusal. The state
// machine has no clock, and learns from its member which history is old. Like the quotas, this does not affect Apply.

// SetOldHistory sets the revision up to which history is old; 0 means that none is. It may run concurrently with all other methods.
// Each new value causes new measurements, so it should change only every few seconds.
func (m *Machine) SetOldHistory(upto Revision) { m.oldHistory.Store(int64(upto)) }

// OldHistory returns the revision up to which history is old, or 0.
func (v *View) OldHistory() Revision { return min(Revision(v.machine.oldHistory.Load()), v.Revision) }

// HistoryBytes returns how much of Machine.Size is history. It does not block.
func (v *View) HistoryBytes() int64 { return v.core.keys.HistoryBytes() }

// OldBytes returns how much of Machine.Size is old history. The first call after a change of OldHistory takes time for each key.
func (v *View) OldBytes() int64 {
	upto := v.OldHistory()
	if upto == 0 {
		return 0
	}
	v.machine.sweeping.Lock()
	defer v.machine.sweeping.Unlock()
	return v.core.keys.OldBytes(upto)
}

// Freeable returns how much of Machine.Size a compaction at a revision would free. It takes time for each key.
func (v *View) Freeable(at Revision) int64 {
	v.machine.sweeping.Lock()
	defer v.machine.sweeping.Unlock()
	return v.core.keys.Freeable(at)
}
