package members

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestJoin_AddsMembers(t *testing.T) {
	testenv.Full(t)
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		ctx, first := within(t), c.Members[0]
		must(t, errorOf(c.Store().Put(ctx, "a", "1")))

		// Both at once, one through the peer port and one through the client port. Only one learner is allowed at a time, and
		// members change only in a steady cluster.
		second, third := c.Add("m2", "--join="+peerAddr(first)), c.Add("m3", "--join="+first.Addr)
		c.StartAll()
		wantVoters(t, third, 3)

		// Every member is dispensable.
		first.Kill()
		awaitWrite(t, second)
		third.User().Exits(0, "1", "get a --print-value-only")

		third.Restart()
		third.AwaitLog("--join has no effect")
		first.Start()
		c.AwaitEqual()

		// Refused members log the reason.
		fourth := c.Add("m4", "--join="+peerAddr(second))
		usual := fourth.Flags
		for flag, reason := range map[string]string{
			"--name=m2": "the name m2 belongs to member",
			"--initial-advertise-peer-urls=" + third.PeerURL:                        "has run at " + third.PeerURL + " before",
			"--initial-advertise-peer-urls=" + third.PeerURL + "," + fourth.PeerURL: "belongs to another member",
			"--initial-advertise-peer-urls=http://192.0.2.1:2380":                   "which other machines cannot reach",
		} {
			fourth.Flags = append(slices.Clone(usual), flag)
			fourth.FailsToStart(reason)
		}

		// A member is replaced only if it does not run.
		fourth.Flags = append(usual, "--join="+peerAddr(second)+","+peerAddr(third), "--initial-cluster-state=auto", "--initial-advertise-peer-urls="+third.PeerURL)
		fourth.Launch()
		fourth.AwaitLog("is still connected")
	})
}

func TestJoin_AddsMemberOnce(t *testing.T) {
	testenv.Full(t)
	cluster.Virtual(t, cluster.Options{Flags: append([]string{"--max-learners=2"}, lenient...)}, func(t *testing.T, c *cluster.Cluster) {
		ctx, join := within(t), "--join="+peerAddr(c.Members[0])

		// As if it had been killed right after it was added.
		next := c.Add("next", join)
		added, err := c.Store().MemberAddAsLearner(ctx, []string{next.PeerURL})
		must(t, err)
		next.Start()
		if s := next.Status(); s.Header.MemberId != added.Member.ID || s.IsLearner {
			t.Errorf("the member runs as %v", s)
		}

		// A learner that did not join stays one.
		learner, _ := addLearner(t, c, "learner")
		learner.Start()
		time.Sleep(10 * time.Second)
		if !learner.Status().IsLearner {
			t.Error("a learner was promoted that did not ask for it")
		}
		wantFault(t, "a read at a learner", errorOf(learner.User().Etcd().Get(ctx, "a")), fault.LearnerUnsupported)

		// A removed member reports it, and joins again with another ID.
		last := c.Add("last", join)
		last.Start()
		former := last.ID()
		remove(t, c.Members[0], last)
		last.AwaitLog("only as a new member with an empty data directory")
		last.Erase()
		last.Start()
		if last.ID() == former {
			t.Error("an ID was used twice")
		}
	})
}

// A learner that reports readiness can be promoted at the first attempt.
func TestPromote_SucceedsAtFirstAttempt(t *testing.T) {
	testenv.Full(t)
	cluster.Virtual(t, cluster.Options{Flags: lenient}, func(t *testing.T, c *cluster.Cluster) {
		for i := range 3 {
			learner, id := addLearner(t, c, fmt.Sprint("learner", i))
			learner.Start()
			must(t, errorOf(c.Store().MemberPromote(within(t), id)))
		}
	})
}

// A member that replaces its disk returns as a learner, at an address that clients already use.
func TestFailover_SkipsALearner(t *testing.T) {
	testenv.Full(t)
	cluster.Virtual(t, cluster.Options{Flags: append([]string{"--autopilot=false"}, lenient...)}, func(t *testing.T, c *cluster.Cluster) {
		learner, _ := addLearner(t, c, "learner")
		learner.Start()
		both := c.User().At(learner.URL, c.Members[0].URL)
		for _, command := range []string{"put /a 1", "enqueue mail hello", "mk /b 1", "ls /"} {
			if _, _, errs := learner.User().Try(command); !strings.Contains(errs, fault.LearnerUnsupported.Text) {
				t.Errorf("%s with only the learner prints: %s", command, errs)
			}
			both.Run(command)
		}
		for range 20 { // each client begins with a random endpoint
			p := both.Client()
			r := <-p.Watch(within(t), "/a", clientv3.WithRev(1))
			p.Close()
			if len(r.Events) != 1 {
				t.Fatalf("a watch returns %v, %v", r.Events, r.Err())
			}
		}
	})
}

// A member that joins or replaces its disk is a learner at first, and learners serve no logins.
func TestStatus_ReachesALearnerWithAPassword(t *testing.T) {
	testenv.Full(t)
	cluster.Virtual(t, cluster.Options{Flags: lenient}, func(t *testing.T, c *cluster.Cluster) {
		learner, _ := addLearner(t, c, "learner")
		c.EnableUsers(nil)
		learner.Start()
		wait.For(t, "a healthy status with the learner", func() bool {
			time.Sleep(100 * time.Millisecond)
			code, out, _ := c.Admin().Try("status --exit-code")
			if strings.Contains(out, "not supported for learner") {
				t.Fatalf("status prints:\n%s", out)
			}
			return code == 0 && strings.Contains(out, " learner ")
		})
	})
}
