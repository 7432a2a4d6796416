package keys

import (
	"path/filepath"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestCommands_OutlastAFullStore(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		full, dir := c.Members[0], filepath.Join(c.TempDir(), "config")
		other := c.Add("source")
		other.Start()
		u, source := c.User(), other.User()
		source.Run("put /app/a 1")
		mirror := source.Start("make-mirror --prefix /app/", full.Addr)
		u.Await("GET kv?key=/app/a", "1")
		u.Start("sync /app/", dir)
		cluster.AwaitFile(t, filepath.Join(dir, "a"), "1")
		u.Start("register web 10.0.0.1:80")
		u.Await("GET services/web", "10.0.0.1")

		alarm := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_NOSPACE, MemberID: 1}
		must(t, errorOf(pb.NewMaintenanceClient(u.Conn()).Alarm(within(t), alarm)))
		source.Run("put /app/a 2")
		u.Run("del --prefix /kvorum/ --yes") // so the agents have to write their registration and report again
		time.Sleep(time.Minute)
		mirror.Prints("Waiting for space at the destination")
		source.Exits(1, "database space exceeded", "make-mirror --prefix /app/ --dest-prefix /second/", full.Addr)

		u.Run("alarm disarm")
		cluster.AwaitFile(t, filepath.Join(dir, "a"), "2")
		u.Await("GET services/web", "10.0.0.1")
	})
}
