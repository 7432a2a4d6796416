//go:build process

package releases

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/cputime"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestFolder_TenThousandPollersCostNoRenewal(t *testing.T) {
	testenv.Campaign(t)
	const count, memoryMiB = 10_000, 512
	t.Setenv("GOMEMLIMIT", fmt.Sprint(memoryMiB*85/100, "MiB")) // what a member chooses in a container of that size
	c := cluster.Start(t, cluster.Options{})
	server, n := c.Members[0], c.User()
	for i := range 100 {
		n.Want(fmt.Sprint("PUT kv?key=/config/", i), strings.Repeat("x", 1000), 200, "")
	}
	var held struct{ ID string }
	must(t, json.Unmarshal([]byte(n.Want("POST locks/report?ttl=10", "", 200, "").Body), &held))
	renewing, stop := context.WithCancel(t.Context())
	var holder, pollers sync.WaitGroup
	var renewals int
	var slowest time.Duration
	holder.Go(func() {
		for ; pause.For(renewing, 50*time.Millisecond); renewals++ {
			began := time.Now()
			if r := n.Send("PUT locks/report/"+held.ID, ""); r.Status != http.StatusOK {
				t.Errorf("a renewal: %v", r)
			}
			slowest = max(slowest, time.Since(began))
		}
	})
	defer holder.Wait()
	defer stop()

	since := n.Revision()
	var served atomic.Int64
	for range count {
		conn, err := net.Dial("tcp", n.Addr())
		must(t, err)
		defer conn.Close()
		_, err = fmt.Fprintf(conn, "GET /api/v1/folder?prefix=/config/&wait=10m&since=%s HTTP/1.1\r\nHost: %s\r\n\r\n",
			since, n.Addr())
		must(t, err)
		pollers.Go(func() {
			r, err := http.ReadResponse(bufio.NewReader(conn), nil)
			if err != nil || r.StatusCode != http.StatusOK || r.Header.Get("Kvorum-Revision") == since {
				return
			}
			if size, err := io.Copy(io.Discard, r.Body); err == nil && size > 100_000 {
				served.Add(1)
			}
		})
	}
	// Each poll reads twice before it waits.
	wait.For(t, "all polls to wait", func() bool {
		reads := rangeCalls.FindStringSubmatch(n.Want("GET /metrics", "", 200, "").Body)
		total, _ := strconv.ParseFloat(reads[1], 64)
		return total >= 2*count
	})
	before, err := cputime.Of(server.PID())
	must(t, err)
	began := time.Now()
	n.Want("PUT kv?key=/config/colour", "blue", 200, "")
	pollers.Wait()
	after, err := cputime.Of(server.PID())
	must(t, err)
	stop()
	holder.Wait()
	peak := server.PeakMiB()
	t.Logf("%d are served after %v, with %v of CPU time and a peak of %d MiB; the slowest of %d renewals took %v",
		served.Load(), time.Since(began), after-before, peak, renewals, slowest)
	if served.Load() != count || peak > memoryMiB {
		t.Errorf("want all %d within %d MiB", count, memoryMiB)
	}
}

var rangeCalls = regexp.MustCompile(`(?m)^grpc_server_started_total\{.*grpc_method="Range".*\} (\S+)$`)
