//go:build process

package crash

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
)

// A member that joins or replaces its disk is a learner at first, and learners serve no logins.
func TestStatus_ReachesALearnerWithAPassword(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	c := &cluster{t: t}
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	voter, learner := c.newMember(), c.newMember()
	c.join(voter, "--strict-reconfig-check=false")
	voter.ready(t, voter.client)
	must(voter.client.UserAdd(t.Context(), "root", "secret"))
	must(voter.client.UserGrantRole(t.Context(), "root", "root"))
	must(voter.client.MemberAddAsLearner(t.Context(), []string{"http://" + learner.peer}))
	must(voter.client.AuthEnable(t.Context()))
	c.start(learner, "existing")
	c.awaitLog(learner, "ready to serve client requests")

	c.await("a healthy status with the learner", func() bool {
		out, err := exec.Command(kvorum, "status", "--exit-code", "--user=root:secret", "--endpoints="+voter.addr).Output()
		if strings.Contains(string(out), "not supported for learner") {
			t.Fatalf("status prints:\n%s", out)
		}
		return err == nil && strings.Contains(string(out), " learner ")
	})
}
