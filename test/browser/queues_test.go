package browser

import (
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/feature/queue"
	"github.com/kvorum/kvorum/kvorumtest"
)

// addJob adds a job. path is the name of the queue, and may have parameters.
func (p *page) addJob(path, body string) {
	p.t.Helper()
	response, err := http.Post(p.url+"/api/v1/queues/"+path, "application/octet-stream", strings.NewReader(body))
	if err != nil {
		p.t.Fatal(err)
	}
	response.Body.Close()
	if response.StatusCode != http.StatusCreated {
		p.t.Fatalf("adding a job to %s: %s", path, response.Status)
	}
}

// takeJob claims the oldest waiting job of a queue, and returns the path of the claim.
func (p *page) takeJob(name string) string {
	p.t.Helper()
	return "queues/" + name + "/claims/" + p.call("POST", "queues/"+name+"/take?ttl=600&wait=60s&worker=w1", nil).Get(queue.HeaderReceipt)
}

// killJob makes the oldest waiting job of a queue dead.
func (p *page) killJob(name, reason string) {
	p.t.Helper()
	p.call("POST", p.takeJob(name)+"/release?permanent=true&error="+url.QueryEscape(reason), nil)
}

// addDeadJobs adds dead jobs to a queue that has no waiting ones.
func (p *page) addDeadJobs(name string, n int) {
	p.t.Helper()
	for range n {
		p.addJob(name, "")
		p.killJob(name, "failed")
	}
}

// expectJobs checks the server's numbers of waiting, claimed, delayed and dead jobs.
func (p *page) expectJobs(name string, want [4]int64) {
	p.t.Helper()
	var q queue.Info
	p.call("GET", "queues/"+name, &q)
	if got := [4]int64{q.Waiting, q.Claimed, q.Delayed, q.Dead}; got != want {
		p.t.Fatalf("the queue %s has the counts %v, want %v", name, got, want)
	}
}

// listsJobs waits until the table has a number of rows, of which the first has an ID.
func (p *page) listsJobs(rows, first int) {
	p.t.Helper()
	p.await(fmt.Sprintf("%d jobs from job %d on", rows, first), fmt.Sprintf(
		"(rows => rows.length === %d && rows[0].cells[0].textContent === '%d')(document.querySelectorAll('.jobs tbody tr'))", rows, first))
}

func TestQueues_ListJobsByStateInPages(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	p := open(t, cluster.Endpoints()[0], "#/queues")
	p.addDeadJobs("mail", 101)
	for range 203 {
		p.addJob("mail", "")
	}
	for range 101 {
		p.takeJob("mail")
		p.addJob("mail?delay=1h", "")
	}
	p.sees("Waiting Claimed Delayed Dead")
	p.sees("mail 102 101 101 101")
	p.await("counts that are aligned on the right", `[...document.querySelectorAll('[aria-label=Queues] tr')]
		.every(row => [...row.cells].slice(1, 5).every(cell => getComputedStyle(cell).textAlign === 'right'))`)
	p.click("mail")
	p.listsJobs(100, 1)
	for _, state := range []struct {
		name        string
		first, rest int
	}{{"Waiting", 203, 2}, {"Claimed", 102, 1}, {"Delayed", 305, 1}, {"Dead", 1, 1}} {
		p.click(state.name)
		p.listsJobs(100, state.first)
		p.sees("There are more jobs.")
		p.click("Next page")
		p.listsJobs(state.rest, state.first+100)
		p.do(chromedp.Reload())
		p.listsJobs(state.rest, state.first+100)
		p.cannotClick("Next page")
		p.click("First page")
		p.listsJobs(100, state.first)
	}
	p.address("#/queues/post")
	p.sees("There is no queue with this name.")
}

func TestQueues_AreListedInPages(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	putMany(t, cluster.Client(), queue.Prefix+"q%04d/last", queue.ListMax+1)
	p := open(t, cluster.Endpoints()[0], "#/queues")
	p.sees("There are more queues.")
	p.click("Next page")
	p.sees("Longest wait q1000 ")
	p.sees("This is the last page.")
}

func TestQueues_ShowBodiesAndReasonsAsText(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	p := open(t, cluster.Endpoints()[0], "#/queues/mail?state=dead")
	p.addJob("mail", `{"to":"<b>ops</b>","order":12345678901234567890}`)
	p.killJob("mail", "exit status 1\n  <b>timeout</b>\x1b[0m")
	p.addJob("mail", "\x00\xff")
	p.await("the lines of the reason", `document.querySelector('.reason').innerText === 'exit status 1\n  <b>timeout</b>\\x1b[0m'`)
	p.click("Body")
	p.sees(`"to": "<b>ops</b>", "order": 12345678901234567890`)
	p.do(chromedp.Reload())
	p.sees("Body of job 1")
	p.click("Close")
	p.seesNo("Body of job 1")

	p.address("#/queues/mail?job=2")
	p.sees("00 ff")
	eval[any](p, "void (URL.createObjectURL = blob => (blob.bytes().then(b => (window.saved = b.join())), location.hash))")
	p.click("Download")
	p.await("the file", "window.saved === '0,255'")
	p.address("#/queues/mail?job=3")
	p.sees(`the queue "mail" has no job 3`)
}

func TestQueues_CancelAJobUnlessItWasClaimed(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	p := open(t, cluster.Endpoints()[0], "#/queues/mail")
	p.addJob("mail", "")
	p.addJob("mail", "")
	p.addJob("mail?delay=1h", "")
	p.click("Cancel …")
	p.takeJob("mail")
	p.listsJobs(1, 2)
	p.sees("Cancel job 1 of mail?")
	p.click("Delete the job")
	p.sees("because a worker has taken it")
	p.expectJobs("mail", [4]int64{1, 1, 1, 0})
	p.click("Cancel")

	p.click("Cancel …")
	p.click("Delete the job")
	p.sees("There are no waiting jobs.")
	p.click("Delayed")
	p.click("Cancel …")
	p.click("Delete the job")
	p.sees("Canceled job 3.")
	p.expectJobs("mail", [4]int64{0, 1, 0, 0})
}

func TestQueues_RepairOnlyTheJobThatWasShown(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	p := open(t, cluster.Endpoints()[0], "#/queues/mail?state=dead")
	p.addDeadJobs("mail", 3)
	p.click("Discard …")
	p.sees("Discard job 1 of mail?")
	p.call("POST", "queues/mail/retry/1", nil)
	p.killJob("mail", "another reason")
	p.sees("another reason")
	p.click("Discard")
	p.sees("have changed since they were listed")
	p.expectJobs("mail", [4]int64{0, 0, 0, 3})
	p.click("Cancel")

	p.click("Discard …")
	p.click("Discard")
	p.sees("Discarded job 1.")
	p.listsJobs(2, 2)
	p.click("Retry …")
	p.click("Retry")
	p.sees("Retrying job 2.")
	p.expectJobs("mail", [4]int64{1, 0, 0, 1})
}

func TestQueues_RepairAllOnlyAsShown(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	p := open(t, cluster.Endpoints()[0], "#/queues/mail?state=dead")
	p.addDeadJobs("mail", 10)
	p.click("Discard all …")
	p.sees("Discard 10 dead jobs of mail?")
	p.addDeadJobs("mail", 1)
	p.listsJobs(11, 1)
	p.sees("Discard 10 dead jobs of mail?")
	p.click("Discard")
	p.sees("have changed since they were listed")
	p.expectJobs("mail", [4]int64{0, 0, 0, 11})
	p.sees("Discard 11 dead jobs of mail?")
	p.cannotClick("Discard")
	p.fill("To confirm", "11")
	p.click("Discard")
	p.sees("Discarded 11 jobs.")
	p.sees("There are no dead jobs.")
	p.cannotClick("Retry all …")

	p.addDeadJobs("mail", 3)
	p.click("Retry all …")
	p.sees("Jobs 12, 13, 14")
	p.call("DELETE", "queues/mail/dead/13", nil)
	p.click("Retry")
	p.sees("Jobs 12, 14")
	p.expectJobs("mail", [4]int64{0, 0, 0, 2})
	p.click("Retry")
	p.sees("Retrying 2 jobs.")
	p.expectJobs("mail", [4]int64{2, 0, 0, 0})
}

func TestQueues_EnableWhatTheUserMayDo(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	c := cluster.Client()
	p := open(t, cluster.Endpoints()[0], "#/queues")
	for _, name := range []string{"mail", "pay", "secret"} {
		p.addDeadJobs(name, 1)
		p.addJob(name, "text of "+name)
	}
	for name, access := range map[string]clientv3.PermissionType{
		"mail": clientv3.PermissionType(clientv3.PermReadWrite), "pay": clientv3.PermissionType(clientv3.PermRead),
	} {
		if _, err := c.RoleAdd(t.Context(), name); err != nil {
			t.Fatal(err)
		}
		prefix := queue.PrefixOf(name)
		if _, err := c.RoleGrantPermission(t.Context(), name, prefix, clientv3.GetPrefixRangeEnd(prefix), access); err != nil {
			t.Fatal(err)
		}
	}
	enableAuth(t, c, "mail", "pay")
	p.do(chromedp.Reload())
	p.signIn("kim")
	const names = "[...document.querySelectorAll('tbody a')].map(a => a.textContent)"
	p.sees("pay 1 0 0 1")
	if got := eval[[]string](p, names); !slices.Equal(got, []string{"mail", "pay"}) {
		t.Errorf("kim sees the queues %q", got)
	}
	p.address("#/queues?after=mail")
	p.await("the queues after mail", names+".join() === 'pay'")
	p.click("pay")
	p.listsJobs(1, 1)
	for _, name := range []string{"Retry …", "Discard …", "Retry all …", "Discard all …"} {
		p.sees(name)
		p.cannotClick(name)
	}
	p.click("Waiting")
	p.listsJobs(1, 2)
	p.cannotClick("Cancel …")
	p.click("Body")
	p.sees("text of pay")

	p.address("#/queues/secret?job=2")
	p.sees("kim does not have permission to view this queue.")
	p.address("#/queues/mail?state=dead")
	p.click("Discard all …")
	p.click("Discard")
	p.sees("Discarded 1 job.")
}
