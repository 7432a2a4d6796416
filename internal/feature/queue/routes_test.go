package queue

import (
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"testing"
)

func TestRoutes_TakeAJobThroughAllItsStates(t *testing.T) {
	withQueue(t, func(t *testing.T, c client) {
		do := c.store.Routes(c.module)
		const q = " /api/v1/queues/q"
		want := func(request, text string) {
			t.Helper()
			if body := do(request, "", http.StatusOK).Body.String(); !strings.Contains(body, text) {
				t.Fatalf("%s: %s does not contain %s", request, body, text)
			}
		}
		do("POST"+q+"/take", "", http.StatusNoContent)
		do("POST"+q+"?id=k&attempts=1&delay=2", "a=b", http.StatusCreated)
		want("POST"+q+"?id=k", `"duplicate":true`)
		want("GET"+q, `"delayed":1`)
		want("GET"+q+"/delayed", `"id":1,`)
		want("GET"+q+"/waiting", `"jobs":[]`)

		taken := do("POST"+q+"/take", "wait=1m&ttl=7&worker=w", http.StatusOK)
		h := taken.Header()
		if taken.Body.String() != "a=b" || h.Get(HeaderJob) != "1" || h.Get(HeaderAttempt) != "1" || h.Get(HeaderWaited) != "3000" {
			t.Fatalf("%v: %s", h, taken.Body)
		}
		claim := q + "/claims/" + h.Get(HeaderReceipt)
		want("GET"+q+"/claims", `"worker":"w"`)
		do("DELETE"+q+"/jobs/1", "", http.StatusConflict)
		do("DELETE"+q+"/jobs/2", "", http.StatusNotFound)
		want("PUT"+claim, `"ttl":7`)
		want("POST"+claim+"/release?error=x"+strings.Repeat("%C3%A9", ReasonBytesMax), `"dead":true`)
		do("DELETE"+claim, "", http.StatusGone)
		want("GET"+q+"/dead", `"error":"x`+strings.Repeat("é", ReasonBytesMax/2-1)+`"`)
		want("GET"+q+"/jobs/1", "a=b")
		do("DELETE"+q+"/jobs/1", "", http.StatusConflict)

		want("POST"+q+"/retry/1", `"jobs":1`)
		want("DELETE"+q+"/dead", `"jobs":0`)
		do("DELETE"+q+"/claims/"+do("POST"+q+"/take", "", http.StatusOK).Header().Get(HeaderReceipt), "", http.StatusNoContent)
		want("GET /api/v1/queues", `"total":1`)
		want("DELETE"+q, `"jobs":0`)
	})
}

// The reason has the longest encoding, with which the record must still be readable.
func TestRoutes_APermanentFailureLeavesTheAttemptsUnused(t *testing.T) {
	withQueue(t, func(t *testing.T, c client) {
		do := c.store.Routes(c.module)
		const q = " /api/v1/queues/q"
		long := strings.Repeat("%01", 2*ReasonBytesMax)
		do("POST"+q+"?attempts=7", "job", http.StatusCreated)
		release := "POST" + q + "/claims/" + do("POST"+q+"/take?worker="+long, "", http.StatusOK).Header().Get(HeaderReceipt) + "/release?permanent=true"
		do(release+"&delay=1", "", http.StatusBadRequest)
		do(release+"&interrupted=true", "", http.StatusBadRequest)
		if body := do(release+"&error="+long, "", http.StatusOK).Body.String(); !strings.Contains(body, `"dead":true`) {
			t.Errorf("the release yields %s", body)
		}
		do("POST"+q+"/retry", "", http.StatusOK)
		do("POST"+q+"/take", "", http.StatusOK)
		if body := do("GET"+q+"/claims", "", http.StatusOK).Body.String(); !strings.Contains(body, `"attempts":1,"max_attempts":7`) {
			t.Errorf("after a retry, the job is %.200s", body)
		}
	})
}

func TestRoutes_ListTheQueuesAfterAName(t *testing.T) {
	withMember(t, func(t *testing.T, c client) {
		do := c.store.Routes(c.module)
		order := []string{"a-1", "a", "a0", "b"} // that of their keys
		for _, name := range order {
			do("POST /api/v1/queues/"+name, "", http.StatusCreated)
		}
		for i, after := range order {
			var l Listing
			c.check(json.Unmarshal(do("GET /api/v1/queues?after="+after, "", http.StatusOK).Body.Bytes(), &l))
			if !slices.EqualFunc(l.Queues, order[i+1:], func(q Info, name string) bool { return q.Name == name }) {
				t.Errorf("after %s: %+v", after, l.Queues)
			}
		}
	})
}

func TestRoutes_NameTheInvalidField(t *testing.T) {
	withQueue(t, func(t *testing.T, c client) {
		do := c.store.Routes(c.module)
		for request, field := range map[string]string{
			"POST /api/v1/queues/a%2Fb":                           "name",
			"POST /api/v1/queues/-q":                              "name",
			"POST /api/v1/queues/q?delay=-1":                      "delay",
			"POST /api/v1/queues/q?attempts=0":                    "attempts",
			"POST /api/v1/queues/q?max_length=0":                  "max_length",
			"POST /api/v1/queues/q?id=":                           "id",
			"POST /api/v1/queues/q?id=k&id_ttl=0":                 "id_ttl",
			"POST /api/v1/queues/q/take?ttl=25h":                  "ttl",
			"POST /api/v1/queues/q/take?wait=2h":                  "wait",
			"PUT /api/v1/queues/q/claims/1":                       "receipt",
			"DELETE /api/v1/queues/q/claims/1":                    "receipt",
			"POST /api/v1/queues/q/claims/1-1-1/release?delay=-1": "delay",
			"GET /api/v1/queues/q/jobs/x":                         "id",
			"DELETE /api/v1/queues/q/dead/0":                      "id",
			"GET /api/v1/queues/q/dead?after=-1":                  "after",
			"GET /api/v1/queues?after=a/b":                        "after",
			"DELETE /api/v1/queues/q/dead?revision=1":             "count",
			"DELETE /api/v1/queues/q/dead?count=1":                "count",
			"POST /api/v1/queues/q/retry/1?revision=0":            "revision",
		} {
			if body := do(request, "", http.StatusBadRequest).Body.String(); !strings.Contains(body, `"field":"`+field+`"`) {
				t.Errorf("%s: %s", request, body)
			}
		}
		do("POST /api/v1/queues/q", strings.Repeat("x", JobBytesMax+1), http.StatusRequestEntityTooLarge)
		if keys := c.store.Keys(""); len(keys) > 0 {
			t.Errorf("rejected requests have written %q", keys)
		}
	})
}
