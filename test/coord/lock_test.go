//go:build process

package coord

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/kvorum/kvorum/internal/testenv"
)

func TestLock_AllClientsExcludeEachOther(t *testing.T) {
	s, _ := start(t)
	first := s.send("POST locks/backup?ttl=600", "owner=m1", 200, `"fence":"backup:2"`)
	s.expect("POST locks/backup", 409, `held by \\"m1\\" on 127.0.0.1`)
	s.start("kvorum lock backup --wait 0 echo never").ends(75, `^Error: the lock "backup" is held by "m1"`)
	s.start("kvorum lock backup --wait 50ms echo never").ends(75, `^Error: .* is held by`)
	session, err := concurrency.NewSession(s.client())
	if err != nil {
		t.Fatal(err)
	}
	mutex := concurrency.NewMutex(session, "backup")
	if err := mutex.TryLock(t.Context()); !errors.Is(err, concurrency.ErrLocked) {
		t.Fatalf("clientv3: %v", err)
	}

	etcdctl := s.start("etcdctl lock backup --ttl 600")
	s.until("locks/backup", `"waiting":1`)
	cli := s.start("kvorum lock backup --ttl 600 --owner second")
	s.until("locks/backup", `"waiting":2`)
	last := s.later("POST locks/backup?wait=2m&ttl=600")
	s.until("locks/backup", `"waiting":3`)
	s.start("kvorum locks backup").ends(0, `(?s)holds .*"m1".*waits .*lease.*waits .*"second" on .*PID.*waits`)

	path := "locks/backup/" + first.field("id")
	s.expect("PUT "+path, 200, `"token":2`)
	s.expect("DELETE "+path, 204, "")
	s.expect("PUT "+path, 410, "lost")
	s.expect("DELETE "+path, 410, "lost")
	etcdctl.prints("^backup/")
	s.until("locks/backup", `"waiting":2`)
	_ = etcdctl.Process.Signal(syscall.SIGINT)
	cli.prints("^backup/")
	if len(last) > 0 {
		t.Fatalf("two hold the lock: %v", <-last)
	}
	_ = cli.Process.Signal(syscall.SIGINT)
	s.expect("DELETE locks/backup/"+(<-last).field("id"), 204, "")

	if err := mutex.Lock(t.Context()); err != nil {
		t.Fatal(err)
	}
	s.expect("POST locks/backup", 409, "held by lease")
	s.start("kvorum locks").ends(0, `\nbackup +0 `)
}

func TestLock_WaitOutlastsTTL(t *testing.T) {
	testenv.Full(t)
	s, _ := start(t)
	s.expect("POST locks/a?ttl=8", 200, "") // never renewed
	waited, _ := strconv.Atoi(s.expect("POST locks/a?ttl=5&wait=2m", 200, "").field("waited_ms"))
	if waited == 0 {
		t.Error("the response does not say how long the request has waited")
	}
}

func TestLock_CanceledRequestLeaves(t *testing.T) {
	s, _ := start(t)
	s.expect("POST locks/a?ttl=600", 200, "")
	ctx, cancel := context.WithCancel(t.Context())
	go s.try(ctx, "POST locks/a?ttl=600&wait=1h", "")
	s.until("locks/a", `"waiting":1`)
	cancel()
	s.until("locks/a", `"waiting":0`)
}

func TestLock_TicketKeepsPlace(t *testing.T) {
	s, _ := start(t)
	const again = "POST locks/a%2Fb?ttl=600&ticket=0123456789abcdef"
	first := s.expect("POST locks/a%2Fb?ttl=600", 200, `"key":"a/b/`)
	waiter := s.expect(again, 409, `"id"`)
	s.expect("PUT locks/a%2Fb/"+waiter.field("id"), 409, "does not hold it yet")
	s.expect("DELETE locks/a%2Fb/"+first.field("id"), 204, "")
	s.expect("POST locks/a%2Fb", 409, "")
	s.expect(again, 200, `"token":3`)
	s.expect(again, 200, `"token":3`)
}

func TestSemaphore_AnyHolderMakesRoom(t *testing.T) {
	s, _ := start(t)
	const acquire = "POST locks/s?ttl=600&limit=3"
	oldest := s.expect(acquire, 200, "")
	s.expect(acquire, 200, "")
	s.expect(acquire, 200, "")
	s.expect(acquire, 409, "and 2 more")
	s.expect("POST locks/s?limit=9", 409, "with the limit 3, not 9")
	s.start("kvorum lock s echo never").ends(1, "with the limit 3, not 1")
	next := s.start("kvorum lock s --limit 3 echo runs")
	s.until("locks/s", `"limit":3,.*"waiting":1`)
	s.expect("DELETE locks/s/"+oldest.field("id"), 204, "")
	next.ends(0, "^runs\n$")
}

func TestLock_ForeignKeyIsNamed(t *testing.T) {
	s, _ := start(t)
	s.run("kvorum put /jobs/import/progress 5")
	s.expect("POST locks/%2Fjobs%2Fimport", 409, `blocked by the key \\"/jobs/import/progress`)
	waiter := s.start("kvorum lock /jobs/import echo got")
	waiter.prints(`^Waiting: .* blocked by the key "/jobs/import/progress"`)
	s.start("kvorum locks /jobs/import").ends(0, `(?s)blocks .*progress.*waits`)
	s.run("kvorum del /jobs/import/progress")
	waiter.ends(0, "^got\n$")
}

func TestFence_RejectsFormerHolder(t *testing.T) {
	s, _ := start(t)
	fence := s.run("kvorum lock a:b -- sh -c",
		`$KV put --fence "$KVORUM_LOCK_FENCE" k 1 >/dev/null && printf $KVORUM_LOCK_FENCE`)
	next := s.expect("POST locks/a:b?ttl=600", 200, "").field("fence")
	s.start("kvorum put k 2 --fence", fence).ends(1, "nothing was changed")
	s.start("kvorum del k --fence", fence).ends(1, "nothing was changed")
	s.start("kvorum put k 2 --fence", "").ends(128, "fencing token")
	s.send("PUT fenced?key=k&fence="+fence, "2", 412, "does not hold")
	s.start("kvorum get k").ends(0, "^k\n1\n$")
	s.send("PUT fenced?key=k&fence="+next, "a&b=\x00", 200, "revision")
	s.start("kvorum del k --prev-kv --fence", next).ends(0, "^1\nk\na&b=\x00\n$")
	s.expect("DELETE fenced?key=k&fence="+next, 200, "revision")
}

func TestLock_StopsWholeGroup(t *testing.T) {
	testenv.Full(t)
	s, _ := start(t)
	holder := func(name string, flags ...string) program {
		script := `trap 'echo terminated; exit 3' TERM; sleep 600 & echo runs; wait`
		p := s.start("kvorum lock --ttl 60 "+name+" "+strings.Join(flags, " ")+" -- sh -c", script)
		p.prints("^runs$")
		return p
	}
	deleted, signaled, kept := holder("deleted"), holder("signaled"), holder("kept", "--keep-running")

	// A compaction and a restart of the watch must not hide the deletion.
	s.run("kvorum put x 1")
	s.run("kvorum compaction", s.expect("GET locks/x", 200, "").field("revision"))
	s.run("kvorum del --prefix kept/")
	s.run("kvorum del --prefix deleted/")
	deleted.ends(1, "^terminated\nError: the lock was lost, because its key or lease was deleted.*\n.*--keep-running")

	for _, p := range []program{signaled, kept} {
		_ = p.Process.Signal(syscall.SIGTERM)
		p.ends(3, "^terminated\nError: exit status 3\n$")
	}
	s.expect("POST locks/signaled", 200, "")
}

func TestElect_LeadsAndIsObserved(t *testing.T) {
	s, _ := start(t)
	a := s.start("kvorum elect p a")
	key := a.prints("^p/")
	a.prints("^a$")
	b := s.start("kvorum elect p b --ttl 30 -- sh -c", "echo leads; exec sleep 600")
	s.until("locks/p", `"waiting":1`)
	since := s.expect("GET locks/p", 200, `"holders":\[[^]]*"value":"a"`).field("revision")
	s.expect("GET locks/p?wait=10ms&since="+since, 200, `"holders":\[[^]]*"value":"a"`)
	observed := s.later("GET locks/p?wait=2m&since=" + since)

	s.run("kvorum del", key)
	a.ends(1, "^Error: elect: the leadership was lost")
	b.prints("^leads$")
	if r := <-observed; !strings.Contains(r.field("holders"), `"value":"b"`) {
		t.Errorf("the observer got %s", r.Body)
	}
	listener := s.start("etcdctl elect -l p")
	listener.prints("^p/")
	listener.prints("^b$")
}

func TestBadRequests_NameTheField(t *testing.T) {
	s, _ := start(t)
	for request, field := range map[string]string{
		"POST locks/a?ttl=0": "ttl", "POST locks/a?wait=-1": "wait", "POST locks/a?limit=0": "limit",
		"POST locks/a?limit=2&value=x": "value", "POST locks/a?ticket=1": "ticket", "POST locks/%ff": "name",
		"PUT locks/a/zz": "id", "PUT fenced?key=k&fence=a": "fence", "PUT fenced?fence=a:1": "key",
		"POST queues/a%2Fb": "name", "POST queues/q?delay=x": "delay", "POST queues/q?attempts=0": "attempts",
		"POST queues/q?id=": "id", "POST queues/q/take?ttl=2d": "ttl", "DELETE queues/q/claims/1": "receipt",
		"POST queues/q/retry/0": "id",
	} {
		s.expect(request, 400, `"field":"`+field+`"`)
	}
	s.start("kvorum get --prefix", "").ends(0, "^$")
}
