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
