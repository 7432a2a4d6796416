package services

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"regexp"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/test/cputime"
)

func TestConsul_ThousandWatchersShareOneResponse(t *testing.T) {
	testenv.Campaign(t)
	const count, peakMiBMax = 1000, 256
	server, n := startMember(t)
	for i := range count {
		n.want(fmt.Sprintf("PUT services/web/n%d", i), "addr=10.0.0.1:80&ttl=1h&tag=prod", 200, "")
	}
	first := n.want("GET /v1/health/service/web", "", 200, "")
	var watchers sync.WaitGroup
	for range count {
		conn, err := net.Dial("tcp", n.addr)
		must(t, err)
		defer conn.Close()
		_, err = fmt.Fprintf(conn, "GET /v1/health/service/web?index=%s HTTP/1.1\r\nHost: %s\r\n\r\n",
			first.header.Get("X-Consul-Index"), n.addr)
		must(t, err)
		watchers.Go(func() {
			r, err := http.ReadResponse(bufio.NewReader(conn), nil)
			if err != nil {
				t.Error(err)
			} else if size, err := io.Copy(io.Discard, r.Body); err != nil || size <= int64(len(first.body)) {
				t.Errorf("status %d with %d bytes: %v", r.StatusCode, size, err)
			}
		})
	}
	before, err := cputime.Of(server.PID())
	must(t, err)
	began := time.Now()
	n.want("PUT services/web/new", "addr=10.0.0.2:80&ttl=1h&tag=prod", 200, "")
	watchers.Wait()
	after, err := cputime.Of(server.PID())
	must(t, err)
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", server.PID()))
	must(t, err)
	peakKiB, err := strconv.Atoi(string(regexp.MustCompile(`VmHWM:\s*(\d+)`).FindSubmatch(status)[1]))
	must(t, err)
	t.Logf("all are served after %v (goal: 2s), with %v of CPU time and a peak of %d MiB",
		time.Since(began), after-before, peakKiB>>10)
	if peakKiB>>10 > peakMiBMax {
		t.Errorf("the peak exceeds %d MiB", peakMiBMax)
	}
}
