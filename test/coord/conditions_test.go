//go:build process

package coord

import (
	"net/http"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/test/internal/harness"
)

func TestConditions_AreHonoredOrRejected(t *testing.T) {
	member, _ := start(t)
	fenced := "fenced?key=k&fence=" + member.expect("POST locks/a?ttl=600", 200, "").field("fence")
	for _, s := range []site{member, member.proxy()} {
		tag := s.send("PUT kv?key=k", "old", 200, "").Header.Get("ETag")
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
			method, path, _ := strings.Cut(step.request, " ")
			q, _ := http.NewRequestWithContext(t.Context(), method, "http://"+s.addr+"/api/v1/"+path, nil)
			q.Header.Set(step.header, step.value)
			r, err := harness.HTTP.Do(q)
			if err != nil {
				t.Fatal(err)
			}
			r.Body.Close()
			if r.StatusCode != step.status {
				t.Errorf("%s with %s: %s has the status %d, want %d", step.request, step.header, step.value, r.StatusCode, step.status)
			}
		}
	}
}
