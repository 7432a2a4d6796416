//go:build process && unix

package locks

import (
	"errors"
	"strings"
	"syscall"
	"testing"

	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestLock_AllClientsExcludeEachOther(t *testing.T) {
	t.Parallel()
	s := cluster.Start(t, cluster.Options{}).User()
	first := s.Want("POST locks/backup?ttl=600", "owner=m1", 200, `"fence":"backup:2"`)
	s.Match("POST locks/backup", "", 409, `held by \\"m1\\" on 127.0.0.1`)
	s.Start("lock backup --wait 0 echo never").Ends(75, `^Error: the lock "backup" is held by "m1"`)
	s.Start("lock backup --wait 50ms echo never").Ends(75, `^Error: .* is held by`)
	session, err := concurrency.NewSession(s.Etcd())
	if err != nil {
		t.Fatal(err)
	}
	mutex := concurrency.NewMutex(session, "backup")
	if err := mutex.TryLock(t.Context()); !errors.Is(err, concurrency.ErrLocked) {
		t.Fatalf("clientv3: %v", err)
	}

	etcdctl := s.Start("etcdctl lock backup --ttl 600")
	s.Await("GET locks/backup", `"waiting":1`)
	cli := s.Start("lock backup --ttl 600 --owner second")
	s.Await("GET locks/backup", `"waiting":2`)
	last := s.Later("POST locks/backup?wait=2m&ttl=600")
	s.Await("GET locks/backup", `"waiting":3`)
	s.Start("locks backup").Ends(0, `(?s)holds .*"m1".*waits .*lease.*waits .*"second" on .*PID.*waits`)

	path := "locks/backup/" + first.Field("id")
	s.Want("PUT "+path, "", 200, `"token":2`)
	s.Want("DELETE "+path, "", 204, "")
	s.Want("PUT "+path, "", 410, "lost")
	s.Want("DELETE "+path, "", 410, "lost")
	etcdctl.Line("^backup/")
	s.Await("GET locks/backup", `"waiting":2`)
	etcdctl.Signal(syscall.SIGINT)
	cli.Line("^backup/")
	if len(last) > 0 {
		t.Fatalf("two hold the lock: %v", <-last)
	}
	cli.Signal(syscall.SIGINT)
	s.Want("DELETE locks/backup/"+(<-last).Field("id"), "", 204, "")

	if err := mutex.Lock(t.Context()); err != nil {
		t.Fatal(err)
	}
	s.Want("POST locks/backup", "", 409, "held by lease")
	s.Start("locks").Ends(0, `\nbackup +0 `)
}

func TestSemaphore_AnyHolderMakesRoom(t *testing.T) {
	t.Parallel()
	s := cluster.Start(t, cluster.Options{}).User()
	const acquire = "POST locks/s?ttl=600&limit=3"
	oldest := s.Want(acquire, "", 200, "")
	s.Want(acquire, "", 200, "")
	s.Want(acquire, "", 200, "")
	s.Want(acquire, "", 409, "and 2 more")
	s.Want("POST locks/s?limit=9", "", 409, "with the limit 3, not 9")
	s.Start("lock s echo never").Ends(1, "with the limit 3, not 1")
	next := s.Start("lock s --limit 3 echo runs")
	s.AwaitMatch("GET locks/s", `"limit":3,.*"waiting":1`)
	s.Want("DELETE locks/s/"+oldest.Field("id"), "", 204, "")
	next.Ends(0, "^runs\n$")
}

func TestLock_ForeignKeyIsNamed(t *testing.T) {
	t.Parallel()
	s := cluster.Start(t, cluster.Options{}).User()
	s.Run("put /jobs/import/progress 5")
	s.Match("POST locks/%2Fjobs%2Fimport", "", 409, `blocked by the key \\"/jobs/import/progress`)
	waiter := s.Start("lock /jobs/import echo got")
	waiter.Line(`^Waiting: .* blocked by the key "/jobs/import/progress"`)
	s.Start("locks /jobs/import").Ends(0, `(?s)blocks .*progress.*waits`)
	s.Run("del /jobs/import/progress")
	waiter.Ends(0, "^got\n$")
}

func TestFence_RejectsFormerHolder(t *testing.T) {
	t.Parallel()
	s := cluster.Start(t, cluster.Options{}).User()
	fence := s.Run("lock a:b -- sh -c",
		`$KV put --fence "$KVORUM_LOCK_FENCE" k 1 >/dev/null && printf $KVORUM_LOCK_FENCE`)
	next := s.Want("POST locks/a:b?ttl=600", "", 200, "").Field("fence")
	s.Start("put k 2 --fence", fence).Ends(1, "nothing was changed")
	s.Start("del k --fence", fence).Ends(1, "nothing was changed")
	s.Start("put k 2 --fence", "").Ends(128, "fencing token")
	s.Want("PUT fenced?key=k&fence="+fence, "2", 412, "does not hold")
	s.Start("get k").Ends(0, "^k\n1\n$")
	s.Want("PUT fenced?key=k&fence="+next, "a&b=\x00", 200, "revision")
	s.Start("del k --prev-kv --fence", next).Ends(0, "^1\nk\na&b=\x00\n$")
	s.Want("DELETE fenced?key=k&fence="+next, "", 200, "revision")
}

func TestLock_StopsWholeGroup(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	s := cluster.Start(t, cluster.Options{}).User()
	holder := func(name string, flags ...string) *cluster.Command {
		script := `trap 'echo terminated; exit 3' TERM; (echo runs; exec sleep 600) & wait`
		p := s.Start("lock --ttl 60 "+name+" "+strings.Join(flags, " ")+" -- sh -c", script)
		p.Line("^runs$")
		return p
	}
	deleted, signaled, kept := holder("deleted"), holder("signaled"), holder("kept", "--keep-running")

	// A compaction and a restart of the watch must not hide the deletion.
	s.Run("put x 1")
	s.Run("compaction", s.Want("GET locks/x", "", 200, "").Field("revision"))
	s.Run("del --prefix kept/")
	s.Run("del --prefix deleted/")
	deleted.Ends(1, "^terminated\nError: the lock was lost, because its key or lease was deleted.*\n.*--keep-running")

	for _, p := range []*cluster.Command{signaled, kept} {
		p.Signal(syscall.SIGTERM)
		p.Ends(3, "^terminated\nError: exit status 3\n$")
	}
	s.Want("POST locks/signaled", "", 200, "")
}
