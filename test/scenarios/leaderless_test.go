package scenarios

import (
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/fault"
)

func TestKeepAlive_IdleStreamThatRequiresALeaderEndsWithoutOne(t *testing.T) {
	withCluster(t, nil, func(t *testing.T, c *cluster) {
		m := c.others(c.leader())[0]
		stream, err := pb.NewLeaseClient(m.dial()).LeaseKeepAlive(clientv3.WithRequireLeader(within(t)))
		must(t, err)
		time.Sleep(time.Second)
		for _, other := range c.others(m) {
			other.kill()
		}
		if _, err := stream.Recv(); status.Convert(err).Message() != fault.NoLeader.Text {
			t.Errorf("the stream has ended with %v", err)
		}
	})
}
