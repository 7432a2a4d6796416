package keys

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestConditions_AreHonoredOrRejected(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		member := c.User()
		fenced := "fenced?key=k&fence=" + member.Want("POST locks/a?ttl=600", "", 200, "").Field("fence")
		for _, s := range []cluster.User{member, member.ViaProxy("")} {
			tag := s.Want("PUT kv?key=k", "old", 200, "").Header.Get("ETag")
			for _, step := range []struct {
				request, header, value string
				status                 int
			}{
				{"PUT " + fenced, "If-None-Match", "*", 412},
				{"PUT " + fenced, "If-Match", `"1"`, 412},
				{"DELETE " + fenced, "If-Match", `"1"`, 412},
				{"PUT " + fenced, "If-Match", "1", 400},
				{"PUT fenced?key=k&fence=a:1", "If-Match", tag, 412},
				{"POST queues/q", "If-None-Match", `"1"`, 400},
				{"DELETE queues/q", "If-Match", "*", 400},
				{"GET queues", "If-Match", `"1"`, 400},
				{"GET queues", "If-None-Match", `"1"`, 200},
				{"PUT " + fenced, "If-Match", tag, 200}, // so none of the above has changed the key
				{"DELETE " + fenced, "If-Match", "*", 200},
			} {
				if r := s.With(step.header, step.value).Send(step.request, ""); r.Status != step.status {
					t.Errorf("%s with %s: %s has the status %d, want %d", step.request, step.header, step.value, r.Status, step.status)
				}
			}
		}
	})
}

func TestKeys_HonorConditions(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		member := c.User()
		for _, n := range []cluster.User{member, member.ViaProxy("/team/")} {
			const get, put, remove = "GET kv?key=a", "PUT kv?key=a", "DELETE kv?key=a"
			n.With("If-Match", "*").Want(put, "x", 412, "does not exist")
			n.With("If-Match", `"0"`).Want(put, "x", 412, "does not exist")
			old := n.With("If-None-Match", "*").Want(put, "1", 200, "").Header.Get("ETag")
			tag := n.With("If-Match", `"a,b", `+old).Want(put, "2", 200, "").Header.Get("ETag")
			for _, write := range []string{put, remove} {
				n.With("If-None-Match", "*").Want(write, "", 412, "has the ETag")
				n.With("If-Match", old).Want(write, "", 412, "has the ETag")
				n.With("If-Match", "W/"+tag).Want(write, "", 412, "has the ETag")
				n.With("If-None-Match", strings.Trim(tag, `"`)).Want(write, "", 400, "quotes")
				n.With("If-Match", "").Want(write, "", 400, "quotes")
			}
			n.With("If-Match", old).Want(get, "", 412, "")
			n.With("If-None-Match", "W/"+tag).Want(get, "", 304, "")
			if got := n.With("If-None-Match", old).Want(get, "", 200, "2").Header.Get("ETag"); got != tag {
				t.Errorf("the get returns the ETag %s, and the put %s", got, tag)
			}

			var swaps sync.WaitGroup
			var won atomic.Int64
			for i := range 8 {
				swaps.Go(func() {
					if n.With("If-Match", tag).Send(put, fmt.Sprint(i)).Status == http.StatusOK {
						won.Add(1)
					}
				})
			}
			swaps.Wait()
			if won.Load() != 1 {
				t.Errorf("%d concurrent swaps have succeeded", won.Load())
			}
			n.With("If-Match", "*").Want(remove, "", 200, `"deleted":true`)
		}
	})
}
