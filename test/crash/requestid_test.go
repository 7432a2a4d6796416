//go:build process

package crash

import (
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/testenv/cputime"
	"github.com/kvorum/kvorum/internal/testenv/load"
)

// position waits until a member reports a position for request IDs, and returns it.
func (c *cluster) position(m *clusterMember) string {
	var trailer metadata.MD
	c.await("a position", func() bool {
		health := healthpb.NewHealthClient(m.client.ActiveConnection())
		_, err := health.Check(c.t.Context(), &healthpb.HealthCheckRequest{}, grpc.Trailer(&trailer))
		return err == nil && trailer[extension.PositionHeader] != nil
	})
	return trailer[extension.PositionHeader][0]
}

// BenchmarkRequestIDs saturates two clusters of three members in turn with puts of 256 bytes from 512 callers: one with
// IDs and one without. Each has its own processes, so its CPU time includes its flushes and compactions. An iteration
// makes 25,000 puts in each; from the 16th on, new records displace old ones.
//
//	go test -tags process ./test/crash -run - -bench RequestIDs -benchtime 32x
func BenchmarkRequestIDs(b *testing.B) {
	const puts = 25_000
	flags := []string{"--quota-backend-bytes=-1"}
	plain, withIDs := newCluster(b, 3, flags), newCluster(b, 3, flags)
	elapsed := map[*cluster]float64{}
	for order := []*cluster{plain, withIDs}; b.Loop(); slices.Reverse(order) {
		for _, c := range order {
			o := load.Options{Addr: c.members[0].addr, Others: c.addresses()[1:], Conns: 8, Streams: 64, Requests: puts}
			if c == withIDs {
				o.Position = c.position(c.members[0])
			}
			r, err := load.Run(b.Context(), load.Put{Value: 256}, o)
			if err == nil {
				err = r.Err()
			}
			if err != nil {
				b.Fatal(err)
			}
			elapsed[c] += r.Elapsed.Seconds()
		}
	}
	total := float64(b.N * puts)
	b.ReportMetric(total/elapsed[plain], "plain-puts/s")
	b.ReportMetric(elapsed[plain]/elapsed[withIDs], "rate-ratio")
	b.ReportMetric(float64(plain.cpuTime())/total, "plain-cpu-ns/put")
	b.ReportMetric(float64(withIDs.cpuTime())/float64(plain.cpuTime()), "cpu-ratio")
}

// cpuTime returns the CPU time that all members have used.
func (c *cluster) cpuTime() (sum time.Duration) {
	for _, m := range c.members {
		used, err := cputime.Of(m.Process.Pid)
		if err != nil {
			c.t.Fatal(err)
		}
		sum += used
	}
	return sum
}
