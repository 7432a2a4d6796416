//go:build process

package coord

import (
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv"
)

// A server uses the token of a waiting request only every five seconds, so a token with a shorter TTL expires during
// each wait, also after a new login.
func TestWork_WaitsForLongerThanItsTokens(t *testing.T) {
	testenv.Full(t)
	s, _ := start(t, "--bcrypt-cost=4", "--auth-token-ttl=3")
	for _, line := range []string{"user add root:r", "user grant-role root root", "auth enable"} {
		s.run("kvorum " + line)
	}
	s.user, s.password = "root", "r"
	worker := s.start("kvorum work q -- cat")
	select {
	case <-worker.Exited():
		worker.ends(0, "^the worker must not exit$")
	case <-time.After(12 * time.Second): // two waits
	}
	s.send("POST queues/q", "job\n", 201, "")
	worker.prints("^job$")
}
