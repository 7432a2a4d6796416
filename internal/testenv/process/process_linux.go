package process

import "testing"

// Pause sends SIGSTOP, and returns when the server has stopped. After the signal alone, it may still respond to requests.
func (s *Server) Pause(t testing.TB) {
	t.Helper()
	s.process().Pause(t)
}
