package keys

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kvorum/kvorum/test/internal/cluster"
)

// putTTL writes the key /k by HTTP. headers alternates between names and values.
func putTTL(s cluster.User, ttl, value string, status int, headers ...string) (body string) {
	s.T().Helper()
	return sendToKey(s, http.MethodPut, "&ttl="+ttl, value, status, headers...)
}

// sendToKey sends a request for the key /k, with further parameters.
func sendToKey(s cluster.User, method, parameters, value string, status int, headers ...string) (body string) {
	s.T().Helper()
	for pair := range slices.Chunk(headers, 2) {
		s = s.With(pair[0], pair[1])
	}
	r := s.Send(method+" kv?key=/k"+parameters, value)
	if r.Status != status {
		s.T().Fatalf("%s %s: status %d, want %d: %s", method, value, r.Status, status, r.Body)
	}
	return r.Body
}

// wantLeases checks the number of leases, and returns their IDs.
func wantLeases(s cluster.User, n int) []string {
	s.T().Helper()
	ids := strings.Fields(s.Run("lease list"))[3:] // after "found N leases"
	if len(ids) != n {
		s.T().Fatalf("the leases are %q, want %d", ids, n)
	}
	return ids
}

func wantValue(s cluster.User, key, want string) {
	s.T().Helper()
	if got := strings.TrimSpace(s.Run("get --print-value-only " + key)); got != want {
		s.T().Errorf("%s is %q, want %q", key, got, want)
	}
}

func TestTTL_HeartbeatsKeepOneLease(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		member := c.User()
		for _, s := range []cluster.User{member, member.ViaProxy("")} {
			for range 3 {
				putTTL(s, "1h", "a", 200)
				s.Run("put /k b --ttl 1d")
			}
			wantLeases(member, 1)
		}
		putTTL(member, "0", "c", 400)
		if out := member.Run("put /k c --ttl 1 --prev-kv"); out != "OK\n/k\nb\n" {
			t.Errorf("put prints %q", out)
		}
		time.Sleep(3 * time.Second)
		wantValue(member, "/k", "")
		wantLeases(member, 0)
	})
}

func TestTTL_LeavesOtherLeasesAlone(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		s := c.User()
		session := strings.Fields(s.Run("lease grant 600"))[1]
		s.RunAll("put /k 1 --lease="+session, "put /k 2 --ttl 1h", "lease revoke "+session)
		wantValue(s, "/k", "2")

		s.RunAll("put /other 1 --lease="+wantLeases(s, 1)[0], "put /k 3 --ttl 1h")
		wantValue(s, "/other", "1")
		wantLeases(s, 2)
	})
}

func TestTTL_AFalseConditionChangesNothing(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		s := c.User()
		putTTL(s, "1h", "a", 200, "If-None-Match", "*")
		before := wantLeases(s, 1)
		putTTL(s, "1h", "b", 412, "If-None-Match", "*")
		putTTL(s, "1h", "b", 412, "If-Match", `"1"`)
		if code, out, _ := s.Try("put /k b --ttl 1h --fence none:7"); code == 0 {
			t.Errorf("a put without the lock prints %s", out)
		}
		wantValue(s, "/k", "a")
		if after := wantLeases(s, 1); after[0] != before[0] {
			t.Error("the lease has changed")
		}
		putTTL(s, "1h", "c", 200, "If-Match", `"2"`)
		wantLeases(s, 1)
	})
}

func TestTTL_AConditionalDeletionReleasesTheLease(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		member := c.User()
		for _, s := range []cluster.User{member, member.ViaProxy("")} {
			putTTL(s, "1h", "a", 200, "If-None-Match", "*")
			sendToKey(s, http.MethodDelete, "", "", 412, "If-Match", `"1"`)
			wantLeases(member, 1)
			sendToKey(s, http.MethodDelete, "", "", 200, "If-Match", "*")
			wantLeases(member, 0)
		}
		session := strings.Fields(member.Run("lease grant 600"))[1]
		member.Run("put /k 1 --lease=" + session)
		sendToKey(member, http.MethodDelete, "", "", 200, "If-Match", "*")
		wantLeases(member, 1)
	})
}

func TestTTL_ARepetitionGetsTheFirstOutcome(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		member := c.User()
		first := putTTL(member, "1h", "a", 200, "Idempotency-Key", "one", "If-None-Match", "*")
		if again := putTTL(member.ViaProxy(""), "1h", "a", 200, "Idempotency-Key", "one", "If-None-Match", "*"); again != first {
			t.Errorf("got %s, want %s", again, first)
		}
		wantLeases(member, 1)
		putTTL(member, "1h", "b", 200)
		putTTL(member, "1h", "a", 200, "Idempotency-Key", "one", "If-None-Match", "*")
		wantValue(member, "/k", "b")
	})
}

func TestTTL_WorksAtTheQuotaOfLeases(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		root := c.User()
		root.RunAll("user add root:pw", "user add ann:pw", "role add app", "role grant-permission app readwrite --prefix team/",
			"user grant-role ann app", "quota set --for-user ann --leases 1", "quota set team/ --keys 1", "auth enable")
		root = root.As("root")
		ann := root.As("ann").ViaProxy("team")
		putTTL(ann, "1h", "a", 200)
		putTTL(ann, "1h", "b", 200, "Idempotency-Key", "one")
		putTTL(ann, "1h", "b", 200, "Idempotency-Key", "one")
		putTTL(ann, "1h", "c", 412, "If-None-Match", "*")
		putTTL(ann, "2h", "c", 429)
		ann.Run("put /k d --ttl 1h")
		wantValue(root, "team/k", "d")

		root.Run("quota delete --for-user ann")
		for _, line := range []string{"put /second 1 --ttl 1h", "put denied 1 --ttl 1h"} {
			if code, out, _ := ann.Try(line); code == 0 {
				t.Errorf("%s prints %s", line, out)
			}
		}
		wantLeases(root, 1)
	})
}
