//go:build process

package reference

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/testenv"
)

const (
	churnInterval  = 400 * time.Millisecond // between rounds
	sampleInterval = 10 * time.Second

	// levelsOffWithin is the time in which logs, caches and the history reach their full size.
	levelsOffWithin = 30 * time.Minute
)

// resources are what must level off: each may grow by a tenth, plus its slack, from the second third of the run to the
// last. The median ignores the bursts of a busy machine. Disk usage rises and falls slowly, so its peak counts.
var resources = []struct {
	metric          string
	quantile, slack float64
}{
	{"go_memstats_heap_alloc_bytes", 0.5, 4 << 20},
	{"process_resident_memory_bytes", 0.5, 8 << 20},
	{"go_goroutines", 0.5, 10},
	{"process_open_fds", 0.5, 5},
	{diskBytes, 1, 8 << 20},
}

const diskBytes = "bytes on disk"

// TestChurn creates and discards everything that clients can, always under new names, at the members and the proxy.
// Only a run of at least 45 minutes, as with -exhaustive, can show that their resources level off.
func TestChurn(t *testing.T) {
	testenv.Campaign(t)
	if runtime.GOOS != "linux" {
		t.Skip("the deployment needs /proc")
	}
	duration := testenv.Duration(0, 0, testenv.CampaignSize(time.Minute, time.Hour))
	d := deploy(t, timing{token: time.Minute, lease: time.Minute})
	for _, m := range d.members {
		m.program = d.root.program
		m.args = append(m.args, "--auto-compaction-retention=1m", "--backup-changes-interval=10s")
	}
	d.restartMembers()
	var servers []*session // the members, and then the proxy
	for _, m := range d.members {
		s := d.session("root")
		s.endpoints = []string{m.url}
		servers = append(servers, s)
	}
	proxy := d.session("root")
	proxy.endpoints, proxy.caFile = d.teams[1].session.endpoints, ""
	servers = append(servers, proxy)

	// Members count with their maximum, which does not depend on the leader.
	samples := map[string][]map[string]float64{}
	rounds, pace := 0, time.Tick(churnInterval)
	for began, sampled := time.Now(), time.Now(); time.Since(began) < duration; rounds++ {
		<-pace
		s := servers[rounds%len(servers)]
		s.retry("churn keys", s.churnKeys)
		s.churnJobAndInstance(fmt.Sprint("churn-", rounds))
		if time.Since(sampled) < sampleInterval {
			continue
		}
		sampled = time.Now()
		members := map[string]float64{}
		for i, m := range d.members {
			for metric, value := range servers[i].usage() {
				members[metric] = max(members[metric], value)
			}
			members[diskBytes] = max(members[diskBytes], directorySize(m.dataDir))
		}
		samples["members"], samples["proxy"] = append(samples["members"], members), append(samples["proxy"], proxy.usage())
	}

	t.Logf("%d rounds", rounds)
	longEnough := duration*2/3 >= levelsOffWithin
	for _, name := range slices.Sorted(maps.Keys(samples)) {
		for _, r := range resources {
			thirds := quantiles(samples[name], r.metric, r.quantile, 3)
			t.Logf("%s, %s: %.0f", name, r.metric, quantiles(samples[name], r.metric, r.quantile, 12))
			if longEnough && thirds[2] > 1.1*thirds[1]+r.slack {
				t.Errorf("%s: %s does not level off: %.0f", name, r.metric, thirds)
			}
		}
	}
	if !longEnough {
		t.Skipf("%v is too short to judge", duration)
	}
}

// quantiles divides the samples into periods, and returns a quantile of a metric for each.
func quantiles(samples []map[string]float64, metric string, q float64, periods int) []float64 {
	values := make([][]float64, periods)
	for i, sample := range samples {
		period := i * periods / len(samples)
		values[period] = append(values[period], sample[metric])
	}
	result := make([]float64, periods)
	for i, v := range values {
		if len(v) > 0 {
			slices.Sort(v)
			result[i] = v[int(q*float64(len(v)-1))]
		}
	}
	return result
}

// churnKeys connects, logs in, and watches keys with a lease. It leaves the watch and the lease for the server to end.
func (s *session) churnKeys(ctx context.Context) error {
	c, err := clientv3.New(s.clientConfig())
	if err != nil {
		return err
	}
	defer c.Close()
	lease, err := c.Grant(ctx, 10)
	if err != nil {
		return err
	}
	prefix := "/churn/" + rand.Text() + "/"
	events := c.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithRev(lease.Revision+1))
	var puts []clientv3.Op
	for i := range 16 {
		value := make([]byte, 2<<10)
		rand.Read(value)
		puts = append(puts, clientv3.OpPut(fmt.Sprint(prefix, i), string(value), clientv3.WithLease(lease.ID)))
	}
	if _, err := c.Txn(ctx).Then(puts...).Commit(); err != nil {
		return err
	}
	if response := <-events; len(response.Events) == 0 {
		return errors.Join(errors.New("the watch has no events"), response.Err())
	}
	_, err = c.KeepAliveOnce(ctx, lease.ID)
	return err
}

// churnJobAndInstance passes a job through a temporary queue, and registers an instance that expires.
func (s *session) churnJobAndInstance(name string) {
	queue := "/api/v1/queues/" + name
	s.retry("run a job", func(ctx context.Context) error {
		if _, _, err := s.send(ctx, "POST", queue); err != nil {
			return err
		}
		header, _, err := s.send(ctx, "POST", queue+"/take?wait=2s")
		if err == nil {
			_, _, err = s.send(ctx, "DELETE", queue+"/claims/"+header.Get("Kvorum-Receipt"))
		}
		if err == nil {
			_, _, err = s.send(ctx, "DELETE", queue)
		}
		return err
	})
	s.retry("register an instance", func(ctx context.Context) error {
		err := s.request(ctx, "PUT services/"+name+"/one?addr=127.0.0.1:80&ttl=5", new(any))
		return errors.Join(err, s.request(ctx, "GET services/"+name, new(any)))
	})
}

// usage returns those resources of the session's endpoint that are metrics.
func (s *session) usage() map[string]float64 {
	var text []byte
	s.retry("read the metrics", func(ctx context.Context) (err error) {
		_, text, err = s.send(ctx, "GET", "/metrics")
		return err
	})
	values := map[string]float64{}
	for _, r := range resources {
		if r.metric == diskBytes {
			continue
		}
		found := linesAfter(string(text), r.metric+" ")
		if len(found) != 1 {
			s.t.Fatalf("%s has no metric %s", s.endpoints, r.metric)
		}
		value, err := strconv.ParseFloat(found[0], 64)
		s.must(err)
		values[r.metric] = value
	}
	return values
}

// directorySize ignores errors, since the member deletes files meanwhile.
func directorySize(dir string) (size float64) {
	_ = filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		if err == nil {
			size += float64(info.Size())
		}
		return nil
	})
	return size
}
