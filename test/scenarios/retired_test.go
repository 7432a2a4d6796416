package scenarios

import (
	"context"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/client"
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
