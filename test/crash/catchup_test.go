//go:build process

package crash

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/system/host"
	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/testenv"
)

// peakMemory returns the most resident memory that a process has had.
func peakMemory(t *testing.T, p *process) (bytes int64) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.Process.Pid))
	must(t, err)
	_, size, _ := strings.Cut(string(status), "VmHWM:")
	_, err = fmt.Sscan(size, &bytes)
	must(t, err)
	return bytes << 10
}

// TestCatchUp_FitsTheCapacityPlan measures a follower that replaces its data by a snapshot; see docs/reference/scale.md.
func TestCatchUp_FitsTheCapacityPlan(t *testing.T) {
	testenv.Campaign(t)
	const keys, keyBytes, valueBytes, batch = 840_000, 16, 200, 2000
	c := newDiskCluster(t, []int{2048, 2048, 2048}, "--snapshot-count=10", "--snapshot-catchup-entries=10")
	other, m := c.members[0], c.members[2]
	random, value := rand.NewChaCha8([32]byte{}), make([]byte, valueBytes)
	for first := 0; first < keys; first += batch {
		puts := make([]clientv3.Op, batch)
		for i := range puts {
			_, _ = random.Read(value)
			puts[i] = clientv3.OpPut(fmt.Sprintf("%0*d", keyBytes, first+i), string(value))
		}
		through := c.members[first/batch%len(c.members)].client
		must(t, insist(t, func() error { _, err := through.Txn(t.Context()).Then(puts...).Commit(); return err }))
	}
	c.wantEqual()
	data := c.status(m).DbSize
	c.stop(m)
	writeRandom(t, other.client, nil, 60, 10)

	run(t, "mount", "-o", fmt.Sprint("remount,size=", 2*data+96<<20), m.dir+"/..")
	var diskPeak int64
	var sampler sync.WaitGroup
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	sampler.Go(func() {
		for pause.For(ctx, 10*time.Millisecond) {
			disk := host.Look(m.dir)
			diskPeak = max(diskPeak, disk.DiskBytes-disk.DiskFree)
		}
	})
	c.start(m, "new")
	c.awaitLog(m, "received snapshot")
	m.ready(t, m.client)
	cancel()
	sampler.Wait()

	memoryPeak := peakMemory(t, m.process)
	t.Logf("%d MiB of data: at most %d MiB of disk and %d MiB of memory", data>>20, diskPeak>>20, memoryPeak>>20)
	if planned := int64(2*keys*(220+keyBytes) + 128<<20); memoryPeak > planned {
		t.Errorf("the capacity plan has only %d MiB of memory", planned>>20)
	}
	c.wantEqual()
}
