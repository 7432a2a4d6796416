//go:build process && unix

package queues

import (
	"cmp"
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/queue"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// Run all benchmarks with a fixed number of jobs: go test -tags process ./test/queues -run - -bench . -benchtime 20000x

const benchJob = "0123456789012345678901234567890123456789012345678901234567890123456789012345678901234567890123456789"

// A broker is one client's connection to a queue. Both methods return after the server has confirmed.
type broker interface {
	put() error
	work() error // takes a job and acknowledges it
}

// BenchmarkJobs has 100 producers fill a queue, and then 100 workers empty it. Each server syncs its writes.
func BenchmarkJobs(b *testing.B) {
	for _, product := range []struct {
		name    string
		start   func(*testing.B) (connect func() broker)
		jobsMax int // the recipe slows down with the length of the queue, so the limit is in its favor
	}{
		{"kvorum", startKvorum, 0}, {"etcd-recipe", startEtcd, 1000},
		{"nats", startNATS, 0}, {"beanstalkd", startBeanstalkd, 0},
	} {
		b.Run(product.name, func(b *testing.B) {
			const clients = 100
			jobs, connect := min(b.N, cmp.Or(product.jobsMax, b.N)), product.start(b)
			var brokers [clients]broker
			for i := range brokers {
				brokers[i] = connect()
			}
			began := time.Now()
			parallel(b, clients, jobs, func(i int) error { return brokers[i%clients].put() })
			filled := time.Now()
			parallel(b, clients, jobs, func(i int) error { return brokers[i%clients].work() })
			b.ReportMetric(float64(jobs)/time.Since(filled).Seconds(), "jobs/s")
			b.ReportMetric(float64(jobs)/filled.Sub(began).Seconds(), "puts/s")
			b.ReportMetric(0, "ns/op")
		})
	}
}

// BenchmarkRequests counts the requests of clients for each job and for each hand-over of a lock.
func BenchmarkRequests(b *testing.B) {
	for _, clients := range []int{1, 10, 100, 1000} {
		for _, kind := range []struct{ name, get, path string }{
			{"queue", "POST queues/q/take?wait=2m&ttl=600", ""}, {"lock", "POST locks/l?wait=2m&ttl=600", "locks/l/"},
		} {
			b.Run(fmt.Sprint(kind.name, "/", clients), func(b *testing.B) {
				s, n := cluster.Start(b, cluster.Options{}).User(), min(b.N, 2000)
				if kind.path == "" {
					parallel(b, 100, n, func(int) error { return succeeded(s.Send("POST queues/q", benchJob)) })
				}
				var requests atomic.Int64
				send := func(request string) cluster.Response { requests.Add(1); return s.Send(request, "") }
				began := time.Now()
				parallel(b, clients, n, func(int) error {
					r := send(kind.get)
					for r.Status == 204 || r.Status == 409 {
						r = send(kind.get)
					}
					if kind.path == "" {
						return succeeded(send("DELETE " + r.Claim("q")))
					}
					return succeeded(send("DELETE " + kind.path + r.Field("id")))
				})
				b.ReportMetric(float64(requests.Load())/float64(n), "requests/op")
				b.ReportMetric(float64(time.Since(began))/float64(n), "ns/op")
			})
		}
	}
}

func succeeded(r cluster.Response) error {
	if r.Status/100 != 2 {
		return fmt.Errorf("%d %s", r.Status, r.Body)
	}
	return nil
}

// BenchmarkLongQueue compares takes from a short queue with those from one where a million jobs wait behind 10,000
// that are delayed or claimed. Both are in one server, and take turns.
func BenchmarkLongQueue(b *testing.B) {
	if b.N == 1 {
		return // the trial run of package testing
	}
	s, takes := cluster.Start(b, cluster.Options{}).User(), min(b.N, 1000)
	m, c := host(b), queue.Caller{Store: kvstore.NewStore(s.Conn())}
	fill := func(name string, jobs int, delay time.Duration) {
		job := &queuepb.Job{
			Body: []byte(benchJob), Delay: int64(delay),
			Attempts: queue.AttemptsDefault, LengthMax: queue.LengthMax, KeyTtl: int64(queue.KeyTTLDefault),
		}
		parallel(b, 200, jobs, func(int) error {
			_, _, err := m.Put(context.Background(), c, name, job, queue.RequestID{})
			return err
		})
	}
	fill("long", 5000, time.Hour)
	fill("long", 1_005_000, 0)
	parallel(b, 100, 5000, func(int) error { return succeeded(s.Send("POST queues/long/take?ttl=1h", "")) })

	took := map[string]time.Duration{}
	for range takes {
		fill("short", 1, 0)
		for _, name := range []string{"short", "long"} {
			began := time.Now()
			r := s.Want("POST queues/"+name+"/take", "", 200, "")
			took[name] += time.Since(began)
			s.Want("DELETE "+r.Claim(name), "", 204, "")
		}
	}
	b.ReportMetric(float64(took["long"])/float64(takes), "ns/op")
	b.ReportMetric(float64(took["long"])/float64(took["short"]), "long/short")
}
