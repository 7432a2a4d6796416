//go:build process

package vm

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/process"
	"github.com/kvorum/kvorum/internal/testenv/program"
)

var cuts = flag.Int("cuts", 5, "power cuts for each activity and file system")

// rig is a guest with a file system on /mnt, which holds the data of the members m1 and m2.
type rig struct {
	*guest
	random *rand.Rand
	ofEtcd *ledger // the content of /payload/data, a data directory of etcd, and of /payload/backup.db
}

func TestKernel(t *testing.T) {
	kvorum, ofEtcd, backup := shippedBinary(t, "amd64"), new(ledger), filepath.Join(t.TempDir(), "backup.db")
	etcd := process.Start(t, process.Options{Binary: program.Etcd(t, "server")})
	ofEtcd.add(t, connect(t, nil, etcd.ClientURL()), 1000)
	onHost(t, kvorum, "snapshot", "save", backup, "--endpoints", etcd.ClientURL())
	etcd.Stop()
	files := payload(t, kvorum, etcd.DataDir, backup)

	for _, fileSystem := range []string{"ext4", "xfs"} {
		for _, c := range []struct {
			name string
			test func(rig, *testing.T)
		}{
			{"control", rig.cutWithoutSync}, {"writes", rig.cutWrites}, {"compaction", rig.cutCompaction},
			{"snapshot", rig.cutSnapshot}, {"conversion", rig.cutConversion}, {"restore", rig.cutRestore},
			{"freeze", rig.freeze}, {"clock", rig.stepClock},
		} {
			t.Run(fileSystem+"/"+c.name, func(t *testing.T) {
				g := startGuests(t, 1, machine{payload: files, cpus: 1, ports: []int{2371, 2372}})[0]
				g.run(t, "mkfs."+fileSystem+" -q /dev/vdc; mount /dev/vdc /mnt; sync")
				c.test(rig{g, rand.New(rand.NewPCG(testenv.Seed(t), 0)), ofEtcd}, t)
			})
		}
	}
}

const restore = "kvorum snapshot restore /payload/backup.db --name m1 --data-dir /mnt/m1 " +
	"--initial-cluster m1=http://127.0.0.1:2381 --initial-advertise-peer-urls http://127.0.0.1:2381"

// server returns the script that starts a member in the background.
func server(n int, flags string) string {
	return fmt.Sprintf("kvorum server --name m%d --data-dir /mnt/m%[1]d --listen-client-urls http://0.0.0.0:237%[1]d "+
		"--advertise-client-urls http://127.0.0.1:237%[1]d --listen-peer-urls http://127.0.0.1:238%[1]d "+
		"--snapshot-count 50 --snapshot-catchup-entries 10 %s >/run/m%[1]d.log 2>&1 </dev/null &\necho $! >/run/m%[1]d.pid\n", n, flags)
}

// until returns the script that waits for a condition. It fails with the log if the member exits first.
func until(n int, condition string) string {
	return fmt.Sprintf("until %s; do kill -0 $(</run/m%d.pid) || { tail /run/m%[2]d.log; exit 1; }; sleep 0.1; done\n", condition, n)
}

func logged(n int, text string) string {
	return until(n, fmt.Sprintf("[[ -e /run/m%d.log && $(</run/m%[1]d.log) = *'%s'* ]]", n, text))
}

func ready(n int) string { return logged(n, "ready to serve client requests") }

// erase returns the script that kills a member and deletes its data.
func erase(n int) string {
	return fmt.Sprintf("while kill -9 $(</run/m%d.pid); do sleep 0.1; done; rm -rf /mnt/m%[1]d /run/m%[1]d.log; sync", n)
}

func (r rig) client(t *testing.T, n int) *clientv3.Client { return connect(t, nil, r.ports[2370+n]) }

// check compares the data of a member with a ledger.
func (r rig) check(t *testing.T, n int, l *ledger) {
	t.Helper()
	c := r.client(t, n)
	defer c.Close()
	must(t, l.compare(t, c))
}

func (r rig) restorePower(t *testing.T) {
	t.Helper()
	r.boot(t)
	r.run(t, "mount /dev/vdc /mnt")
}

func (r rig) cutWithoutSync(t *testing.T) {
	var l ledger
	r.run(t, server(1, "--unsafe-no-fsync")+ready(1)+"sync")
	l.add(t, r.client(t, 1), 20)
	r.cutPower()
	r.restorePower(t)
	_, err := r.try(server(1, "") + ready(1))
	if err == nil {
		err = l.compare(t, r.client(t, 1))
	}
	if err == nil {
		t.Fatal("a member that never syncs has lost nothing, so the other power cuts prove nothing")
	}
	t.Log("as expected:", err)
}

func (r rig) cutWrites(t *testing.T) {
	r.cutBeside(t, func(ctx context.Context, l *ledger, c *clientv3.Client) error { return l.put(ctx, c) })
}

func (r rig) cutCompaction(t *testing.T) {
	r.cutBeside(t, func(ctx context.Context, _ *ledger, c *clientv3.Client) error {
		put, err := c.Put(ctx, "/last", "")
		if err == nil {
			_, err = c.Compact(ctx, put.Header.Revision, clientv3.WithCompactPhysical())
		}
		if err == nil {
			_, err = c.Defragment(ctx, c.Endpoints()[0])
		}
		return err
	})
}

// cutBeside cuts the power while one client writes and another one repeats some work.
func (r rig) cutBeside(t *testing.T, work func(context.Context, *ledger, *clientv3.Client) error) {
	var l ledger
	r.run(t, server(1, "")+ready(1))
	for range *cuts {
		c := r.client(t, 1)
		stopWrites := l.write(t, c, 0)
		stopWork := repeat(t, 0, func(ctx context.Context) error { return work(ctx, &l, c) })
		l.add(t, c, 30+r.random.IntN(70))
		r.cutPower()
		t.Logf("writes: %s; other work: %s", stopWrites(), stopWork())
		c.Close()
		r.restorePower(t)
		r.run(t, server(1, "")+ready(1))
		r.check(t, 1, &l)
	}
	t.Logf("compared %d acknowledged writes", len(l.acknowledged))
}

// cutDuring cuts the power during an operation, which lasts from the end of the script begin to the end of the script
// finish. The first cut immediately follows the operation, and measures it. resume is called after each boot.
func (r rig) cutDuring(t *testing.T, begin, finish string, resume func(finished bool)) {
	var duration time.Duration
	for interrupted := 0; interrupted < *cuts; {
		r.run(t, begin)
		began, result := time.Now(), make(chan error, 1)
		go func() { _, err := r.try(finish); result <- err }()
		var due <-chan time.Time
		if duration > 0 {
			due = time.After(time.Duration(r.random.Int64N(int64(duration))))
		}
		finished := false
		select {
		case err := <-result:
			must(t, err)
			finished, duration = true, time.Since(began)
			r.cutPower()
		case <-due:
			interrupted++
			r.cutPower()
			<-result
		}
		t.Logf("cut after %v, finished: %t", time.Since(began).Round(time.Millisecond), finished)
		r.restorePower(t)
		resume(finished)
	}
}

func (r rig) cutSnapshot(t *testing.T) {
	const join = "--join http://127.0.0.1:2381"
	r.run(t, restore+"\n"+server(1, "")+ready(1))
	// The data of m1 is not in its log, so m2 needs a snapshot.
	receives := until(2, "compgen -G '/mnt/m2/received/*' || compgen -G '/mnt/m2/*/table-000002'")
	r.cutDuring(t, server(2, join)+receives, ready(2), func(bool) {
		r.run(t, server(1, "")+server(2, join)+ready(1)+ready(2))
		r.check(t, 2, r.ofEtcd)
		c := r.client(t, 1)
		defer c.Close()
		status, err := c.Status(t.Context(), r.ports[2372])
		must(t, err)
		eventually(t, "the removal of m2", func() error { _, err := c.MemberRemove(t.Context(), status.Header.MemberId); return err })
		r.run(t, erase(2))
	})
}

func (r rig) cutConversion(t *testing.T) {
	convert := server(1, "--convert-etcd-data")
	r.cutDuring(t, "cp -r /payload/data /mnt/m1; sync\n"+convert+logged(1, "converting the data"), ready(1), func(bool) {
		r.run(t, convert+ready(1))
		r.check(t, 1, r.ofEtcd)
		r.run(t, erase(1))
	})
}

func (r rig) cutRestore(t *testing.T) {
	begin := "rm -f /run/done; (" + restore + "; : >/run/done; sleep 9) >/run/m1.log 2>&1 </dev/null &\necho $! >/run/m1.pid\n" +
		until(1, "compgen -G '/mnt/m1*'")
	r.cutDuring(t, begin, until(1, "[ -e /run/done ]"), func(finished bool) {
		if !finished {
			// The first attempt may have been complete. If it was not, the check below fails.
			if _, err := r.try(restore); err != nil {
				t.Log(err)
			}
		}
		r.run(t, server(1, "")+ready(1))
		r.check(t, 1, r.ofEtcd)
		r.run(t, erase(1))
	})
}

func (r rig) freeze(t *testing.T) {
	var l ledger
	r.run(t, server(1, "")+ready(1))
	c := r.client(t, 1)
	l.add(t, c, 20)
	r.run(t, "fsfreeze --freeze /mnt")
	for range 2 {
		if l.put(t.Context(), c) == nil {
			t.Fatal("a write to a frozen file system was acknowledged")
		}
	}
	if code := r.run(t, "curl -s -o /dev/null -w '%{http_code}' 127.0.0.1:2371/readyz"); code != "503" {
		t.Errorf("/readyz has the status %s", code)
	}
	r.run(t, "fsfreeze --unfreeze /mnt")
	l.add(t, c, 20)
	r.check(t, 1, &l)
}

func (r rig) stepClock(t *testing.T) {
	var l ledger
	r.run(t, server(1, "--auto-compaction-retention 5s")+ready(1))
	c, ctx := r.client(t, 1), t.Context()
	long, err := c.Grant(ctx, 3600)
	must(t, err)
	for _, step := range []string{"+1 day", "-2 days"} {
		short, err := c.Grant(ctx, 5)
		must(t, err)
		r.run(t, "date -s '"+step+"'")
		put, err := c.Put(ctx, "/last", step)
		must(t, err)
		eventually(t, "a lease to expire and the history to be compacted", func() error {
			l.add(t, c, 1)
			_, readErr := c.Get(ctx, "/last", clientv3.WithRev(put.Header.Revision))
			lease, err := c.TimeToLive(ctx, short.ID)
			if err != nil || lease.TTL >= 0 || !errors.Is(readErr, rpctypes.ErrCompacted) {
				return fmt.Errorf("lease: %v, %v; old revision: %v", lease, err, readErr)
			}
			return nil
		})
		if lease, err := c.TimeToLive(ctx, long.ID); err != nil || lease.TTL <= 0 || lease.TTL > 3600 {
			t.Errorf("after a step of %s, a lease of one hour has %v, %v", step, lease, err)
		}
	}
	r.check(t, 1, &l)
}
