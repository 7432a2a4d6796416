//go:build process

package crash

import (
	"os/exec"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	clusterclient "github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/testenv"
)

// A member that replaces its disk returns as a learner, at an address that clients already use.
func TestFailover_SkipsALearner(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	c := &cluster{t: t}
	voter, learner := c.newMember(), c.newMember()
	c.join(voter, "--strict-reconfig-check=false", "--autopilot=false")
	voter.ready(t, voter.client)
	if _, err := voter.client.MemberAddAsLearner(t.Context(), []string{"http://" + learner.peer}); err != nil {
		t.Fatal(err)
	}
	c.start(learner, "existing")
	c.awaitLog(learner, "ready to serve client requests")

	run := func(command, endpoints string) ([]byte, error) {
		return exec.Command(kvorum, append(strings.Fields(command), "--endpoints="+endpoints)...).CombinedOutput()
	}
	for _, command := range []string{"put /a 1", "enqueue mail hello", "mk /b 1", "ls /"} {
		if out, _ := run(command, learner.addr); !strings.Contains(string(out), fault.LearnerUnsupported.Text) {
			t.Errorf("%s with only the learner prints: %s", command, out)
		}
		if out, err := run(command, learner.addr+","+voter.addr); err != nil {
			t.Errorf("%s: %v: %s", command, err, out)
		}
	}
	for range 20 { // each client begins with a random endpoint
		client, err := clusterclient.New(clusterclient.Config{Endpoints: []string{learner.addr, voter.addr}})
		if err != nil {
			t.Fatal(err)
		}
		r := <-client.Watch(t.Context(), "/a", clientv3.WithRev(1))
		client.Close()
		if len(r.Events) != 1 {
			t.Fatalf("a watch returns %v, %v", r.Events, r.Err())
		}
	}
}
