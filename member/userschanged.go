package member

import "github.com/kvorum/kvorum/state"

// ObserveUsers calls f with the current view, and then from the apply loop whenever users, roles or administrative
// records have changed. f must not block. ObserveUsers must be called before Run.
func (m *Member) ObserveUsers(f func(*state.View)) {
	m.applied.usersChanged = f
	f(m.View())
}
