package harness

import (
	"context"
	"errors"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

// Connect returns etcd's Go client without a log, and closes it at the end of the test.
func Connect(t testing.TB, config clientv3.Config) *clientv3.Client {
	t.Helper()
	config.Logger = zap.NewNop()
	c, err := clientv3.New(config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := c.Close(); err != nil && !errors.Is(err, context.Canceled) {
			t.Errorf("close client: %v", err)
		}
	})
	return c
}

// Leads reports whether the member at an endpoint responds, and considers itself the leader.
func Leads(ctx context.Context, c *clientv3.Client, endpoint string) bool {
	s, err := c.Status(ctx, endpoint)
	return err == nil && s.Leader == s.Header.MemberId
}
