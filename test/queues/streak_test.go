package queues

import (
	"slices"
	"testing"

	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestRelease_PausesAWorkerOnlyWhileAnotherSucceeds(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Proxy: true}, func(t *testing.T, c *cluster.Cluster) {
		u := c.Proxy.User()
		claim := func() string {
			u.Want("POST queues/q", "job", 201, "")
			return "queues/q/claims/" + u.Want("POST queues/q/take", "", 200, "").Header.Get("Kvorum-Receipt")
		}
		var pauses []string
		streak := "new"
		for _, anotherSucceeds := range []bool{false, false, false, false, true, false, true} {
			if anotherSucceeds {
				u.Want("DELETE "+claim(), "", 204, "")
			}
			header := u.With("Kvorum-Streak", streak).Want("POST "+claim()+"/release?delay=1h", "", 200, "").Header
			streak, pauses = header.Get("Kvorum-Streak"), append(pauses, header.Get("Kvorum-Pause-Ms"))
		}
		if want := []string{"", "", "", "", "1000", "2000", "4000"}; !slices.Equal(pauses, want) {
			t.Errorf("the pauses are %q, want %q", pauses, want)
		}
	})
}
