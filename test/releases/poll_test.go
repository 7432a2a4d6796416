package releases

import (
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestFolderPoll_TakesPartInRollouts(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		c.EnableUsers(map[string][]string{"ann": {"readwrite --prefix /"}})
		root := c.Admin()
		root.RunAll("user add monitor:pw", "user grant-role monitor system:monitor")
		ann := root.As("ann").ViaProxy("")
		apply := func(colour string) string {
			file := filepath.Join(t.TempDir(), "c.yaml")
			if err := os.WriteFile(file, []byte("colour: "+colour), 0o600); err != nil {
				t.Fatal(err)
			}
			return "apply " + file + " /c/ --yes --message " + colour
		}
		const poll = "POST folder?prefix=/c/&machine=web1&tag=canary&version="
		ann.Run(apply("blue"))
		version := ann.Match(poll, "", 200, `"release":1,"candidate":false,"keys":{"colour":"blue"}`).Field("version")
		ann.Want(poll+version+"&wait=0", "", 200, "blue")

		rollout := ann.Start(apply("red") + " --stages tag=canary:1h,100% --show-values")
		version = ann.Match(poll+version, "", 200, `"candidate":true,"keys":{"colour":"red"}`).Field("version")
		ann.Want("GET folder?prefix=/c/", "", 200, "blue")
		ann.Match("GET releases?prefix=/c/", "", 200, `"status":"running".*"machine":"web1"`)
		ann.Want("POST releases/rollback?prefix=/c/&to=1", "", 409, "")
		ann.Match(poll+version+"&error=too+bright", "", 200, `"candidate":false,"keys":{"colour":"blue"}`)
		rollout.Ends(1, "too bright")
		ann.Want("POST releases/abort?prefix=/c/", "", 409, "no rollout")

		ann.Run(apply("green"))
		ann.Want("GET releases/diff?prefix=/c/&to=1", "", 200, `"keys":1`)
		ann.Want("POST releases/rollback?prefix=/c/&current=1", "", 409, "is now 3")
		ann.Want("POST releases/rollback?prefix=/c/&current=3", "", 200, `"author":"ann"`)
		ann.Want("GET folder?prefix=/c/", "", 200, "blue")
		ann.Match("GET releases/folders", "", 200, `{"folder":"/c/","abandoned":false,"current":4,"failed":1}`) // web1 has not polled again
		ann.Match("GET releases/owner?key=/c/sub/key", "", 200, `{"folder":"/c/","permitted":true,"extent":"/c/"}`)
		ann.Want("POST releases/edit?prefix=/c/", `{"key":"L2MvY29sb3Vy","revision":1,"message":"stale"}`, 409, "changed concurrently")
		ann.Want("POST releases/edit?prefix=/c/", `{"key":"L2Q=","message":"elsewhere"}`, 400, "below the folder")

		// The record of a rollout whose publisher has disappeared.
		root.Want("PUT kv?key=/kvorum/releases//c/.release/log/0000000005", `{"number":5,"status":"running"}`, 200, "")
		ann.Want("GET findings", "", 200, "release-interrupted")
		stranger := root.As("monitor")
		stranger.Match("GET releases/folders", "", 200, `"folders":\[\]`)
		stranger.Want("GET releases/owner?key=/c/colour", "", 403, "")
		for _, request := range []string{"GET releases", "GET releases/diff", "POST releases/rollback", "POST releases/abort"} {
			stranger.Want(request+"?prefix=/c/", "", 403, "--releases")
		}
	})
}

func TestFolder_MissesNoChange(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		n := c.User()
		poll := func(since, want string) string {
			t.Helper()
			return n.Want("GET folder?prefix=/c/&wait=10m&since="+since, "", 200,
				`"keys":`+want).Header.Get("Kvorum-Revision")
		}
		n.Want("PUT /v2/keys/c/d/a?value=1", "", 201, "")
		since := poll("0", `{"d/a":"1"}`)
		n.Want("GET folder?prefix=/c/&wait=50ms&since="+since, "", 200, `{"d/a":"1"}`)
		time.AfterFunc(100*time.Millisecond, func() { n.Send("PUT /v2/keys/c/b?value=%FF", "") })
		since = poll(since, `{"d/a":"1"},"keys_base64":{"Yg==":"/w=="}`)
		n.Run("del /c/b")
		poll(since, `{"d/a":"1"}}`)
		n.Run("put /other 1")
		n.Run("compaction " + n.Revision())
		poll(since, `{"d/a":"1"}}`)
		poll("1000000", `{"d/a":"1"}}`) // as after a restore
	})
}

func TestFolder_TellsALostStoreFromADeletion(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		n := c.User()
		const poll = "GET folder?prefix=/c/&wait=50ms&since="
		for _, server := range []cluster.User{n, n.ViaProxy("")} {
			server.Want(poll+"1000000", "", 409, "the store was replaced")
			server.Want(poll+"1&had_keys=true", "", 409, "the store was replaced")
			server.Want(poll+"1", "", 200, `"keys":{}`)
		}
		time.AfterFunc(100*time.Millisecond, func() { n.Send("PUT kv?key=/c/a", "1") })
		since := n.Want("GET folder?prefix=/c/&wait=10m&since=1000000", "", 200, `{"a":"1"}`).Header.Get("Kvorum-Revision")
		n.Run("del /c/a")
		n.Want(poll+since+"&had_keys=true", "", 200, `"keys":{}`)
	})
}

func TestPoller_IsRenewedByHeartbeats(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		for _, u := range []cluster.User{c.User(), c.User().ViaProxy("/team")} {
			const poll = "POST folder?prefix=/app/&machine=m&process=p&wait=18"
			version := u.Want(poll, "", 200, "").Field("version")
			var polling sync.WaitGroup
			polling.Go(func() { u.Want(poll+"&version="+version, "", 200, "") })
			time.Sleep(time.Second)
			costs := func() float64 {
				return c.Total(`grpc_server_started_total{grpc_method="LeaseKeepAlive"`) + c.Total("etcd_debugging_server_lease_expired_total")
			}
			before := costs()
			time.Sleep(15 * time.Second)
			if costs() != before {
				t.Errorf("%s has sent the whole report again, or has let it expire", u.Addr())
			}
			polling.Wait()
			u.Want(poll+"&stopping=true&version="+version, "", 200, "")
		}
	})
}
