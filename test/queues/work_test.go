//go:build process && unix

package queues

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestWork_AcknowledgesRetriesAndSurvivesKill(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	s := cluster.Start(t, cluster.Options{}).User()
	s.WithInput("one\n").Start("enqueue q").Ends(0, "^1\n$")
	s.Start("enqueue q").Ends(128, "standard input is empty")
	s.Start("work q -- /no/such/program").Ends(1, "no such file")

	killed := s.Start("work q --ttl 5 -- sh -c", "cat; sleep 600 & wait")
	killed.Line("^one$")
	s.Start("queues claims q").Ends(0, `\n1 .*sh on .*PID`)
	killed.Kill()
	killed.Ends(-1, "^$")

	w := s.Start("work q -- sh -c", `read job; echo "$job $KVORUM_JOB $KVORUM_JOB_ATTEMPT"; test "$job" = one`)
	w.Line("^one 1 2$")
	s.Run("enqueue q bad --attempts 2")
	w.Line("^bad 2 1$")
	w.Line("job 2, attempt 1: exit status 1$")
	w.Line("^bad 2 2$")
	w.Line("attempt 2")
	_, retry, _ := strings.Cut(w.Line("job 2 is dead"), "to retry it: ")
	w.Signal(syscall.SIGTERM)
	w.Ends(0, "^$")

	s.Start(retry).Ends(0, "^Retrying 1 job")
	s.Start("work q --drain --timeout 100ms sleep 600").Ends(0, "attempt 1: timed out after 100ms")
	s.Start("queues").Ends(0, `\nq .* 2\n$`)
}

func TestWork_ReleasesAJobWhoseCommandExitsCleanlyAfterASignal(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	u := cluster.Start(t, cluster.Options{}).User()
	u.Run("enqueue q job --attempts 1")
	for _, row := range []struct{ flag, output, counts string }{
		{"", "the job is available again", `"waiting":1,"claimed":0,"delayed":0,"dead":0`},
		{"--finish-wait 100ms", "^$", `"waiting":0,"claimed":0,"delayed":0,"dead":0`},
	} {
		// The subshell prints the line. Until it has reset the trap, it would swallow the signal, and then sleep.
		w := u.Start("work q "+row.flag+" -- sh -c", "trap 'exit 0' TERM; (echo runs; exec sleep 600) & wait")
		w.Line("^runs$")
		w.Signal(syscall.SIGTERM)
		w.Ends(0, row.output)
		u.Want("GET queues/q", "", 200, row.counts)
	}
}

func TestWork_RenewsClaimOfLongJob(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	s := cluster.Start(t, cluster.Options{}).User()
	s.Run("enqueue q long")
	s.Start("work q --ttl 6 --drain sleep 8").Ends(0, "^$")
	s.Want("GET queues/q", "", 200, `"waiting":0,"claimed":0,"delayed":0,"dead":0`)
}

// A server uses the token of a waiting request only every five seconds, so a token with a shorter TTL expires during
// each wait, also after a new login.
func TestWork_WaitsForLongerThanItsTokens(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Flags: []string{"--auth-token-ttl=3"}})
	c.EnableUsers(nil)
	s := c.Admin()
	worker := s.Start("work q -- cat")
	time.Sleep(12 * time.Second) // two waits
	s.Want("POST queues/q", "job\n", 201, "")
	worker.Line("^job$")
}
