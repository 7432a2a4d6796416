package members

import (
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestKeepAlive_IdleStreamThatRequiresALeaderEndsWithoutOne(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		m := c.Others(c.Leader())[0]
		stream, err := pb.NewLeaseClient(m.User().Conn()).LeaseKeepAlive(clientv3.WithRequireLeader(within(t)))
		must(t, err)
		time.Sleep(time.Second)
		for _, other := range c.Others(m) {
			other.Kill()
		}
		if _, err := stream.Recv(); status.Convert(err).Message() != fault.NoLeader.Text {
			t.Errorf("the stream has ended with %v", err)
		}
	})
}
