package scenarios

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/internal/format/owncluster"
	"github.com/kvorum/kvorum/internal/rules/lineage"
)

// bootstrapAgain replaces a member with an empty cluster at its address, which the other members cannot reach.
func (m *member) bootstrapAgain() {
	m.cutOff()
	m.flags = append(m.flags, "--data-dir="+m.c.t.TempDir(), "--initial-cluster="+m.name+"="+m.peerURL)
	m.restart()
}

// writeBothWays writes over gRPC and HTTP, and returns the errors.
func writeBothWays(t *testing.T, p *client.Client) (failures []error) {
	for _, write := range []func(context.Context) error{
		func(ctx context.Context) error { _, err := p.Put(ctx, "k", ""); return err },
		func(ctx context.Context) error { _, err := p.Enqueue(ctx, "mail", nil, nil); return err },
	} {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		if err := write(ctx); err != nil {
			failures = append(failures, err)
		}
		cancel()
	}
	return failures
}

func TestRetiredMember_ReceivesNoWrites(t *testing.T) {
	withCluster(t, nil, func(t *testing.T, c *cluster) {
		running := []*client.Client{c.program("", c.urls()...), c.program("", c.startProxy(""))}
		writeAll := func(clients ...*client.Client) (failures []error) {
			for _, p := range clients {
				for range 3 {
					failures = append(failures, writeBothWays(t, p)...)
				}
			}
			return failures
		}
		writeAll(running...)
		retired := c.members[0]
		retired.bootstrapAgain()
		for range 5 {
			if failures := writeAll(append(running, c.program("", c.urls()...))...); failures != nil {
				t.Errorf("beside the retired member: %v", failures)
			}
			time.Sleep(time.Second)
		}

		failures := writeBothWays(t, c.program("", retired.url, c.members[1].url))
		for _, err := range failures {
			if text := err.Error(); !strings.Contains(text, address(1).String()) || !strings.Contains(text, address(2).String()) {
				t.Errorf("the error does not name the endpoints that disagree: %v", err)
			}
		}
		if len(failures) != 2 {
			t.Errorf("without a majority, only these writes have failed: %v", failures)
		}

		for _, m := range c.others(retired) {
			m.kill()
		}
		if failures := writeAll(running...); len(failures) != 12 {
			t.Errorf("while the cluster was down, only %d of 12 writes have failed", len(failures))
		}
		for _, m := range c.others(retired) {
			m.start()
		}
		time.Sleep(10 * time.Second)
		if failures := writeAll(running...); failures != nil {
			t.Errorf("after the cluster has returned: %v", failures)
		}
		if r, err := c.client(retired).Get(within(t), "", clientv3.WithPrefix()); err != nil || r.Header.Revision != 1 {
			t.Errorf("the retired member has %v: %v", r, err)
		}
	})
}

func TestRetiredMember_RejectsTheRequestsOfEachHTTPAPI(t *testing.T) {
	withCluster(t, nil, func(t *testing.T, c *cluster) {
		m := c.members[0]
		send := func(request string, expected lineage.ID) int {
			// Only persistent connections get the fast path of the v2 API.
			transport := &http.Transport{DialContext: c.sockets.Dial}
			defer transport.CloseIdleConnections()
			method, path, _ := strings.Cut(request, " ")
			r, err := http.NewRequestWithContext(within(t), method, m.url+path, nil)
			must(t, err)
			r.Header.Set(owncluster.Header, expected.String())
			response, err := transport.RoundTrip(r)
			must(t, err)
			response.Body.Close()
			return response.StatusCode
		}
		time.Sleep(time.Second)
		status, err := pb.NewMaintenanceClient(m.dial()).Status(within(t), new(pb.StatusRequest))
		must(t, err)
		for _, request := range []string{
			"PUT /v2/keys/k?value=v", "GET /v2/keys/k", "GET /v2/members", "POST /v3/lease/leases", "GET /api/v1/kv?key=/k",
		} {
			own, other := send(request, lineage.OfStatus(status).ID), send(request, lineage.ID{1})
			if own >= http.StatusMultipleChoices || other != http.StatusServiceUnavailable {
				t.Errorf("%s has status %d for this cluster, and %d for another", request, own, other)
			}
		}
	})
}

// A proxy holds a call while it has no member. Otherwise etcd's client would use up its attempts within seconds.
func TestRetiredMember_DoesNotShortenTheWaitAtAProxy(t *testing.T) {
	withCluster(t, nil, func(t *testing.T, c *cluster) {
		p, retired := c.program("", c.startProxy("")), c.members[0]
		retired.bootstrapAgain()
		time.Sleep(5 * time.Second)
		for _, m := range c.others(retired) {
			m.kill()
		}
		time.Sleep(time.Second)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		if _, err := p.Put(ctx, "k", ""); ctx.Err() == nil {
			t.Errorf("the put has ended before its deadline: %v", err)
		}
	})
}
