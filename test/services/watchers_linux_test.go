//go:build process

package services

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/cputime"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestConsul_ThousandWatchersShareOneResponse(t *testing.T) {
	testenv.Campaign(t)
	const count, peakMiBMax = 1000, 256
	c := cluster.Start(t, cluster.Options{})
	server, n := c.Members[0], c.User()
	for i := range count {
		n.Want(fmt.Sprintf("PUT services/web/n%d", i), "addr=10.0.0.1:80&ttl=1h&tag=prod", 200, "")
	}
	first := n.Want("GET /v1/health/service/web", "", 200, "")
	var watchers sync.WaitGroup
	for range count {
		conn, err := net.Dial("tcp", n.Addr())
		must(t, err)
		defer conn.Close()
		_, err = fmt.Fprintf(conn, "GET /v1/health/service/web?index=%s HTTP/1.1\r\nHost: %s\r\n\r\n",
			first.Header.Get("X-Consul-Index"), n.Addr())
		must(t, err)
		watchers.Go(func() {
			r, err := http.ReadResponse(bufio.NewReader(conn), nil)
			if err != nil {
				t.Error(err)
			} else if size, err := io.Copy(io.Discard, r.Body); err != nil || size <= int64(len(first.Body)) {
				t.Errorf("status %d with %d bytes: %v", r.StatusCode, size, err)
			}
		})
	}
	before, err := cputime.Of(server.PID())
	must(t, err)
	began := time.Now()
	n.Want("PUT services/web/new", "addr=10.0.0.2:80&ttl=1h&tag=prod", 200, "")
	watchers.Wait()
	after, err := cputime.Of(server.PID())
	must(t, err)
	peak := server.PeakMiB()
	t.Logf("all are served after %v (goal: 2s), with %v of CPU time and a peak of %d MiB", time.Since(began), after-before, peak)
	if peak > peakMiBMax {
		t.Errorf("the peak exceeds %d MiB", peakMiBMax)
	}
}
