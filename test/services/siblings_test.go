package services

import (
	"testing"
	"time"

	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestSiblings_TheLastOneWithdrawsTheInstance(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Proxy: true}, func(t *testing.T, c *cluster.Cluster) {
		const heartbeat, withdrawal = "PUT services/web/one?addr=10.0.0.1:80", "DELETE services/web/one"
		u := c.Proxy.User()
		process := func(fields string) cluster.User { return u.With("Kvorum-Process", "host=web1&"+fields) }
		wantListed := func(want bool, when string) {
			t.Helper()
			if list := u.Send("GET services/web?format=text", "").Body; (list != "") != want {
				t.Fatalf("%s, the list is %q", when, list)
			}
		}
		a, b := process("id=a"), process("id=b")
		a.Want(heartbeat, "", 200, "")
		token := b.Want(heartbeat, "", 200, "").Header.Get("Kvorum-Group")
		a.Want(withdrawal, "", 204, "")
		wantListed(true, "after the first has stopped")
		b.Want(withdrawal, "", 204, "")
		wantListed(false, "after the last has stopped")

		a.Want(heartbeat, "", 200, "")
		time.Sleep(6 * time.Second)
		b.Want(heartbeat, "", 200, "")
		b.Want(withdrawal, "", 204, "")
		wantListed(false, "after the other has crashed")

		a.Want(heartbeat, "", 200, "")
		u.Want(withdrawal, "", 204, "")
		wantListed(false, "after an operator's request")

		a, b = process("id=a&group="+token), process("id=b&group="+token)
		a.Want(heartbeat, "", 200, "")
		b.Want(heartbeat, "", 200, "")
		c.Proxy.Restart()
		stopped := a.Later(withdrawal)
		time.Sleep(3 * time.Second)
		wantListed(true, "before the other has reached the new proxy")
		b.Want(heartbeat, "", 200, "")
		<-stopped
		wantListed(true, "after the other has reached the new proxy")
	})
}

const siblingsHeartbeat = "PUT services/web/one?addr=10.0.0.1:80"

func TestSiblings_TheInstanceFailsWhileAnyOfThemDoes(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Proxy: true}, func(t *testing.T, c *cluster.Cluster) {
		u := c.Proxy.User()
		healthy, sick := u.With("Kvorum-Process", "host=web1&id=a"), u.With("Kvorum-Process", "host=web1&id=b")
		fail := func() {
			healthy.Want(siblingsHeartbeat, "", 200, "passing")
			sick.Want(siblingsHeartbeat+"&failing=stuck", "", 200, "failing")
			time.Sleep(2 * time.Second)
			healthy.Want(siblingsHeartbeat, "", 200, "failing")
			u.Want("GET services/web?all", "", 200, `"reason":"stuck"`)
		}
		fail()
		sick.Want(siblingsHeartbeat, "", 200, "passing")
		fail()
		sick.Want("DELETE services/web/one", "", 204, "")
		fail()
		time.Sleep(4 * time.Second) // the sick one has crashed
		healthy.Want(siblingsHeartbeat, "", 200, "passing")

		sick.Want(siblingsHeartbeat+"&failing=two%0Alines", "", 400, "one line")
		healthy.Want(siblingsHeartbeat, "", 200, "passing")
	})
}

func TestSiblings_AParentMayWithdrawItsChildren(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Proxy: true}, func(t *testing.T, c *cluster.Cluster) {
		u := c.Proxy.User()
		process := func(fields string) cluster.User { return u.With("Kvorum-Process", "host=web1&"+fields) }
		for _, test := range []struct{ other, parent, want string }{
			{"id=b&parent=a", "id=a&children=1", `"instances":[]`},
			{"id=b&parent=a", "id=a", "passing"},
			{"id=b&parent=c", "id=a&children=1", "passing"},
		} {
			process("id=a").Want(siblingsHeartbeat, "", 200, "")
			process(test.other).Want(siblingsHeartbeat, "", 200, "")
			process(test.parent).Want("DELETE services/web/one", "", 204, "")
			u.Want("GET services/web?all", "", 200, test.want)
		}
	})
}
