package lock

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/testenv/memstore"
)

func TestRoutes_AcquireRenewFenceAndRelease(t *testing.T) {
	withStore(t, func(t *testing.T, s *memstore.Store) {
		do := s.Routes(NewModule(route.Host{}))
		const path = "/api/v1/locks/a%2Fb"
		var first, second granted
		if err := json.Unmarshal(do("POST "+path, "owner=me&ttl=5", http.StatusOK).Body.Bytes(), &first); err != nil {
			t.Fatal(err)
		}
		for request, status := range map[string]int{
			"POST " + path: http.StatusConflict, "GET " + path: http.StatusOK, "GET /api/v1/locks": http.StatusOK,
			"GET " + path + "?since=1": http.StatusOK,
		} {
			if body := do(request, "", status).Body.String(); !strings.Contains(body, `"owner":"me"`) {
				t.Errorf("%s does not name the holder: %s", request, body)
			}
		}
		do("PUT "+path+"/"+first.ID, "", http.StatusOK)
		do("PUT /api/v1/fenced?key=k&fence="+first.Fence, "value", http.StatusOK)

		err := json.Unmarshal(do("POST "+path, `{"wait":"1m"}`, http.StatusOK).Body.Bytes(), &second)
		if err != nil || first.TTL != 5 || second.TTL != 10 || second.WaitedMS != 5000 || second.Token <= first.Token {
			t.Fatalf("%+v follows %+v: %v", second, first, err)
		}
		do("PUT "+path+"/"+first.ID, "", http.StatusGone)
		do("DELETE "+path+"/"+first.ID, "", http.StatusGone)
		do("DELETE /api/v1/fenced?key=k&fence="+first.Fence, "", http.StatusPreconditionFailed)
		wantKeys(t, s, "k", second.Key, ClientPrefix+second.Key)
		do("DELETE /api/v1/fenced?key=k&fence="+second.Fence, "", http.StatusOK)
		do("DELETE "+path+"/"+second.ID, "", http.StatusNoContent)
		wantKeys(t, s)
	})
}

func TestRoutes_NameTheInvalidField(t *testing.T) {
	withStore(t, func(t *testing.T, s *memstore.Store) {
		do := s.Routes(NewModule(route.Host{}))
		for request, field := range map[string]string{
			"POST /api/v1/locks/l?ttl=0":           "ttl",
			"POST /api/v1/locks/l?wait=2h":         "wait",
			"POST /api/v1/locks/l?limit=1001":      "limit",
			"POST /api/v1/locks/l?limit=2&value=v": "value",
			"POST /api/v1/locks/l?ticket=short":    "ticket",
			"POST /api/v1/locks/l?owner=%ff":       "owner",
			"POST /api/v1/locks/%ff":               "name",
			"GET /api/v1/locks/l?since=-1":         "since",
			"PUT /api/v1/locks/l/xyz":              "id",
			"DELETE /api/v1/locks/l/xyz":           "id",
			"PUT /api/v1/fenced?key=k&fence=l":     "fence",
			"PUT /api/v1/fenced?fence=l:1":         "key",
		} {
			if body := do(request, "", http.StatusBadRequest).Body.String(); !strings.Contains(body, `"field":"`+field+`"`) {
				t.Errorf("%s: %s", request, body)
			}
		}
		do("PUT /api/v1/fenced?key=k&fence=l:1", strings.Repeat("x", valueBytesMax+1), http.StatusRequestEntityTooLarge)
		wantKeys(t, s)
	})
}

func TestRoutes_LimitWaitingRequests(t *testing.T) {
	withStore(t, func(t *testing.T, s *memstore.Store) {
		m := NewModule(route.Host{})
		m.waiting = newWaitKind(route.Host{}, 2)
		do := s.Routes(m)
		var held granted
		if err := json.Unmarshal(do("POST /api/v1/locks/l", "ttl=1h", http.StatusOK).Body.Bytes(), &held); err != nil {
			t.Fatal(err)
		}
		observe := fmt.Sprint("GET /api/v1/locks/l?since=", held.Token)
		var waiters sync.WaitGroup
		waiters.Go(func() { do(observe, "", http.StatusOK) })
		waiters.Go(func() { do("POST /api/v1/locks/l?wait=5", "", http.StatusConflict) })
		synctest.Wait()
		for _, request := range []string{observe, "POST /api/v1/locks/l?wait=5"} {
			if body := do(request, "", http.StatusTooManyRequests).Body.String(); !strings.Contains(body, `"exceeded":"lock-waiters"`) {
				t.Errorf("%s does not name the limit: %s", request, body)
			}
		}
		do("PUT /api/v1/locks/l/"+held.ID, "", http.StatusOK)
		do("POST /api/v1/locks/other?wait=5", "", http.StatusOK)
		waiters.Wait()
		do(observe, "", http.StatusOK)
	})
}
