package members

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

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
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		running := []*client.Client{c.User().Client(), c.User().ViaProxy("").Client()}
		writeAll := func(clients ...*client.Client) (failures []error) {
			for _, p := range clients {
				for range 3 {
					failures = append(failures, writeBothWays(t, p)...)
				}
			}
			return failures
		}
		writeAll(running...)
		retired := c.Members[0]
		retired.CutOff()
		retired.BootstrapAgain()
		for range 5 {
			if failures := writeAll(append(running, c.User().Client())...); failures != nil {
				t.Errorf("beside the retired member: %v", failures)
			}
			time.Sleep(time.Second)
		}

		failures := writeBothWays(t, c.User().At(retired.URL, c.Members[1].URL).Client())
		for _, err := range failures {
			if text := err.Error(); !strings.Contains(text, cluster.Address(1).String()) || !strings.Contains(text, cluster.Address(2).String()) {
				t.Errorf("the error does not name the endpoints that disagree: %v", err)
			}
		}
		if len(failures) != 2 {
			t.Errorf("without a majority, only these writes have failed: %v", failures)
		}

		for _, m := range c.Others(retired) {
			m.Kill()
		}
		if failures := writeAll(running...); len(failures) != 12 {
			t.Errorf("while the cluster was down, only %d of 12 writes have failed", len(failures))
		}
		for _, m := range c.Others(retired) {
			m.Launch()
		}
		time.Sleep(10 * time.Second)
		if failures := writeAll(running...); failures != nil {
			t.Errorf("after the cluster has returned: %v", failures)
		}
		if r, err := retired.User().Etcd().Get(within(t), "", clientv3.WithPrefix()); err != nil || r.Header.Revision != 1 {
			t.Errorf("the retired member has %v: %v", r, err)
		}
	})
}

func TestRetiredMember_RejectsTheRequestsOfEachHTTPAPI(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		m := c.Members[0]
		send := func(request string, expected lineage.ID) int {
			// Only persistent connections get the fast path of the v2 API.
			transport := &http.Transport{DialContext: c.Dial}
			defer transport.CloseIdleConnections()
			method, path, _ := strings.Cut(request, " ")
			r, err := http.NewRequestWithContext(within(t), method, m.URL+path, nil)
			must(t, err)
			r.Header.Set(extension.ClusterHeader, expected.String())
			response, err := transport.RoundTrip(r)
			must(t, err)
			response.Body.Close()
			return response.StatusCode
		}
		time.Sleep(time.Second)
		status, err := pb.NewMaintenanceClient(m.User().Conn()).Status(within(t), new(pb.StatusRequest))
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
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		p, retired := c.User().ViaProxy("").Client(), c.Members[0]
		retired.CutOff()
		retired.BootstrapAgain()
		time.Sleep(5 * time.Second)
		for _, m := range c.Others(retired) {
			m.Kill()
		}
		time.Sleep(time.Second)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		if _, err := p.Put(ctx, "k", ""); ctx.Err() == nil {
			t.Errorf("the put has ended before its deadline: %v", err)
		}
	})
}
