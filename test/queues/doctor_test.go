package queues

import (
	"fmt"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/feature/queue"
	"github.com/kvorum/kvorum/internal/feature/queue/queueplan"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

const longJob = "job-runs-long"

// startJob adds a job and claims it.
func startJob(u cluster.User, name string) (claim string) {
	u.Want("POST queues/"+name+"?attempts=1", "job", 201, "")
	return u.Want("POST queues/"+name+"/take?ttl=24h&worker=w1", "", 200, "").Claim(name)
}

// finishJobs runs some jobs side by side.
func finishJobs(u cluster.User, name string, count int, duration time.Duration) {
	var claims []string
	for range count {
		claims = append(claims, startJob(u, name))
	}
	time.Sleep(duration)
	for _, claim := range claims {
		u.Want("DELETE "+claim, "", 204, "")
	}
}

func wantNoLongJob(u cluster.User) {
	u.T().Helper()
	if findings := u.Want("GET findings", "", 200, "").Body; strings.Contains(findings, longJob) {
		u.T().Errorf("a false alarm: %s", findings)
	}
}

func TestDoctor_NamesAJobThatRunsFarLongerThanUsual(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		c.EnableUsers(map[string][]string{"mailer": {"read --queue mail"}, "other": {"read --queue video"}})
		u := c.Admin()
		finishJobs(u, "video", 5, time.Minute)
		finishJobs(u, "mixed", 1, time.Minute)
		finishJobs(u, "mixed", 20, time.Second)
		finishJobs(u, "new", 4, time.Second)
		for range 5 { // attempts that fail at once say nothing about the usual duration
			u.Want("POST "+startJob(u, "failing")+"/release", "", 200, `"dead":true`)
		}
		u.Run("queues discard failing all")
		finishJobs(u, "mail", 5, time.Second)
		for _, name := range []string{"video", "mixed", "new", "failing"} {
			startJob(u, name)
		}
		hung := startJob(u, "mail")
		u.WithInput(strings.Repeat("job\n", 300)).Run("enqueue mail --lines")
		time.Sleep(50 * time.Second)
		wantNoLongJob(u)

		time.Sleep(70 * time.Second)
		u.As("mailer").Match("GET findings", "", 200, longJob+`.*running for 2m.*5 recent jobs took at most [12]s. Its worker is w1`)
		if _, out, _ := u.Try("doctor"); !strings.Contains(out, "CHECK   Job 6 in the queue mail runs far longer than usual") {
			t.Errorf("doctor prints:\n%s", out)
		}
		wantNoLongJob(u.As("other"))
		u.Want("DELETE "+hung, "", 204, "")
		wantNoLongJob(u)
	})
}

// The hung job is the first of its queue, which follows thousands of others.
func TestDoctor_FindsALongJobAmongManyQueues(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		u := c.User()
		for page := range 30 {
			var puts []clientv3.Op
			for i := range 100 {
				puts = append(puts, clientv3.OpPut(queueplan.Keys(queue.PrefixOf(fmt.Sprint("a", page, "-", i))).Last(), "1"))
			}
			must(t, errorOf(c.Store().Txn(within(t)).Then(puts...).Commit()))
		}
		startJob(u, "mail")
		finishJobs(u, "mail", 150, time.Second)
		time.Sleep(time.Minute)
		u.Match("GET findings", "", 200, "Job 1 in the queue mail.* 100 recent jobs")

		u.Run("compaction " + u.Revision())
		wantNoLongJob(u)
	})
}
