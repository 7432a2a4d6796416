//go:build process

package crash

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/system/host"
	"github.com/kvorum/kvorum/internal/testenv"
)

const diskValueBytes = 256 << 10

// diskCluster is a cluster whose members each have a file system of their own, in memory.
type diskCluster struct {
	*cluster
	t     *testing.T
	value string // cannot be compressed
}

// newDiskCluster starts a member for each disk size, which is in MiB.
func newDiskCluster(t *testing.T, disks []int, flags ...string) *diskCluster {
	t.Helper()
	value := make([]byte, diskValueBytes)
	_, _ = rand.NewChaCha8([32]byte{}).Read(value)
	flags = append([]string{"--logger=zap", "--quota-backend-bytes=8589934592", "--warning-apply-duration=1m"}, flags...)
	c := &diskCluster{&cluster{t: t, flags: flags}, t, string(value)}
	for _, size := range disks {
		disk := filepath.Dir(c.newMember().dir)
		if err := testenv.MountDisk(t, disk, size); err != nil {
			testenv.Missing(t, "%v", err)
		}
	}
	for _, m := range c.members {
		c.start(m, "new")
	}
	t.Cleanup(func() {
		for _, m := range c.members {
			if t.Failed() {
				t.Logf("%s has %d MiB free:\n%s", m.name, freeMiB(m), m.Log)
			}
		}
	})
	c.ready()
	return c
}

func freeMiB(m *clusterMember) int64 { return host.Look(m.dir).DiskFree >> 20 }

// leaveFree resizes the disk of a member, as if other files had grown or were deleted.
func (c *diskCluster) leaveFree(m *clusterMember, mib int64) {
	c.await("the disk to be resized", func() bool { // fails if the member has written meanwhile
		disk := host.Look(m.dir)
		size := fmt.Sprint("remount,size=", disk.DiskBytes-disk.DiskFree+mib<<20)
		return exec.Command("mount", "-o", size, filepath.Dir(m.dir)).Run() == nil
	})
}

func (c *diskCluster) wantRunning() {
	c.t.Helper()
	for _, m := range c.members {
		if !m.Running() {
			c.t.Fatalf("%s has exited", m.name)
		}
	}
}

func (c *diskCluster) put(through *clientv3.Client, key string) error {
	ctx, cancel := context.WithTimeout(c.t.Context(), 10*time.Second)
	defer cancel()
	_, err := through.Put(ctx, key, c.value)
	return err
}

// write stores an amount of data under four prefixes in turn, so that every file contains keys of each.
func (c *diskCluster) write(through *clusterMember, mib int) {
	c.t.Helper()
	for i := range mib << 20 / diskValueBytes {
		c.await("a write", func() bool { return c.put(through.client, fmt.Sprintf("/%d/%d", i%4, i)) == nil })
	}
}

// fill writes like write, but through all members and as fast as possible, until that is rejected for lack of space.
func (c *diskCluster) fill() {
	c.t.Helper()
	for rejected, progressed := false, time.Now(); !rejected; {
		errs := make([]error, 12)
		var writers sync.WaitGroup
		for i := range errs {
			through := c.members[i%len(c.members)].client
			writers.Go(func() { errs[i] = c.put(through, fmt.Sprintf("/%d/%x", i%4, rand.Uint64())) })
		}
		writers.Wait()
		c.wantRunning()
		err := errors.Join(errs...)
		if err == nil {
			progressed = time.Now()
		} else if time.Since(progressed) > timeout {
			c.t.Fatalf("writes fail: %v", err)
		}
		rejected = errors.Is(err, rpctypes.ErrNoSpace)
	}
}

func (c *diskCluster) doctor(at *clusterMember) string {
	out, _ := exec.Command(kvorum, "doctor", "--endpoints="+at.addr).CombinedOutput() // findings make it fail
	return string(out)
}

func (c *diskCluster) deletePrefix(through *clusterMember, prefix string) (revision int64) {
	c.t.Helper()
	must(c.t, insist(c.t, func() error {
		r, err := through.client.Delete(c.t.Context(), prefix, clientv3.WithPrefix())
		if err == nil {
			revision = r.Header.Revision
		}
		return err
	}))
	return revision
}

func (c *diskCluster) deleteAndCompact(through *clusterMember, prefix string) {
	c.t.Helper()
	_, err := through.client.Compact(c.t.Context(), c.deletePrefix(through, prefix), clientv3.WithCompactPhysical())
	must(c.t, err)
}

var compactionAdvice = regexp.MustCompile(`kvorum (compaction \d+)`)

// TestSmallDisk_AdviceEndsTheAlarm fills the disks, follows the advice of the doctor, and writes again.
func TestSmallDisk_AdviceEndsTheAlarm(t *testing.T) {
	testenv.Campaign(t)
	t.Parallel()
	for _, size := range testenv.CampaignSize([]int{300}, []int{300, 3072}) {
		for _, disks := range [][]int{{size}, {size, size, size}} {
			t.Run(fmt.Sprintf("%dMiB/%d", size, len(disks)), func(t *testing.T) {
				c := newDiskCluster(t, disks)
				first := c.members[0]
				for round := range testenv.CampaignSize(2, 10) {
					var advice []string
					for advice == nil { // The members may free enough space to end the first alarm themselves.
						c.fill()
						c.deletePrefix(first, fmt.Sprintf("/%d/", round%4))
						advice = compactionAdvice.FindStringSubmatch(c.doctor(first))
					}
					began, free := time.Now(), freeMiB(first)
					run(t, append([]string{kvorum, "--endpoints=" + first.addr}, strings.Fields(advice[1])...)...)
					for _, m := range c.members {
						c.await("writes to be accepted", func() bool {
							c.wantRunning()
							return c.put(m.client, "/0/again") == nil
						})
					}
					t.Logf("round %d: %d MiB free at the alarm; writes resumed after %v; %d MiB of data remain", round+1,
						free, time.Since(began).Round(time.Millisecond), c.status(first).DbSize>>20)
				}
				for _, m := range c.members {
					_, err := m.client.Defragment(t.Context(), m.addr)
					must(t, err)
				}
				c.wantEqual()
				c.wantRunning()
			})
		}
	}
}

// Without the autopilot, nothing stops the writes in time.
func TestSmallDisk_FilledMemberStartsAgain(t *testing.T) {
	testenv.Campaign(t)
	t.Parallel()
	c := newDiskCluster(t, []int{160}, "--autopilot=false")
	m := c.members[0]
	for i := 0; m.Running() && c.put(m.client, fmt.Sprintf("/%d/%d", i%4, i)) == nil; i++ {
	}
	m.Kill()
	c.start(m, "new")
	m.ready(t, m.client)
	c.deleteAndCompact(m, "/0/")
	c.await("free space", func() bool { return freeMiB(m) > 40 })
	c.write(m, 4)
	c.wantRunning()
}

func TestSmallDisk_MinorityWaitsForSpace(t *testing.T) {
	testenv.Campaign(t)
	t.Parallel()
	c := newDiskCluster(t, []int{500, 500, 40}, "--snapshot-count=10", "--snapshot-catchup-entries=10")
	large, small := c.members[0], c.members[2]
	c.await("the small member to lead", func() bool {
		_, err := c.leader().client.MoveLeader(t.Context(), c.status(small).Header.MemberId)
		return err == nil
	})
	c.write(large, 80)
	c.await("the doctor to name the member", func() bool {
		c.wantRunning()
		return strings.Contains(c.doctor(large), "m2 is out of disk space")
	})

	// It starts on the full disk. Given space, it catches up from the log, which the leader has kept for it.
	small.Kill()
	c.start(small, "new")
	c.awaitLog(small, "out of disk space")
	c.leaveFree(small, 120)
	c.write(small, 1)

	// It needs a snapshot after an absence, which fits only after keys were deleted.
	small.Kill()
	c.leaveFree(small, 30)
	c.write(large, 40)
	c.start(small, "new")
	c.awaitLog(small, "out of disk space")
	c.deleteAndCompact(large, "/")
	c.write(small, 1)
	c.wantEqual()
	c.wantRunning()
}

func TestSmallDisk_FollowerCatchesUpWithTwoCopies(t *testing.T) {
	testenv.Campaign(t)
	t.Parallel()
	const dataMiB = 48
	c := newDiskCluster(t, []int{500, 500, 500}, "--snapshot-count=10", "--snapshot-catchup-entries=10")
	other, m := c.members[0], c.members[2]
	c.write(other, dataMiB)
	fallBehind := func() {
		c.wantEqual()
		c.wantRunning()
		c.stop(m)
		writeRandom(t, other.client, nil, 60, 10)
		c.leaveFree(m, dataMiB+16)
		c.start(m, "new")
	}
	fallBehind()
	c.awaitLog(m, "received snapshot")

	// The member is killed while it builds the new table. It starts with the old one, and has room for another attempt.
	c.await("a kill during the transfer", func() bool {
		fallBehind()
		old := tablesOf(m)[0]
		for end := time.Now().Add(timeout); time.Now().Before(end); time.Sleep(time.Millisecond) {
			now := tablesOf(m)
			newest := now[len(now)-1]
			if files, _ := filepath.Glob(filepath.Join(newest, "*.sst")); newest != old && len(files) > 0 {
				break
			}
		}
		m.Kill()
		interrupted := len(tablesOf(m)) > 1
		c.start(m, "new")
		m.ready(t, m.client)
		return interrupted
	})
	c.wantEqual()
	if _, err := os.Stat(filepath.Join(m.dir, "table.damaged")); !errors.Is(err, fs.ErrNotExist) || strings.Contains(m.Log.String(), "repaired") {
		t.Errorf("the member has needed a repair: %v", err)
	}

	// A repair that does not fit names the space, and a remedy that works.
	c.stop(m)
	must(t, os.Remove(only(t, filepath.Join(m.dir, "table", "marker.*"))))
	c.leaveFree(m, 20)
	c.start(m, "new")
	if code := m.ExitCode(t); code != 1 || !strings.Contains(m.Log.String(), "no room for a copy") || freeMiB(m) < 19 {
		t.Fatalf("the repair exited with %d, and left %d MiB", code, freeMiB(m))
	}
	must(t, os.RemoveAll(filepath.Join(m.dir, "table")))
	c.start(m, "new")
	c.wantRepaired(t, m, nil)
	c.wantEqual()
}
