package api

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// FuzzConsole sends arbitrary requests to the HTTP API. Each response is JSON unless it is a value, a list
// of addresses or the description, and none is a failure of the server.
func FuzzConsole(f *testing.F) {
	m := newMember(f, Options{})
	for _, key := range []string{"/a/b", "/a/c/d", "\xff/\x00", "plain"} {
		for range 2 {
			if _, err := pb.NewKVClient(m.conn).Put(f.Context(), &pb.PutRequest{Key: []byte(key), Value: []byte(key + "\xfe")}); err != nil {
				f.Fatal(err)
			}
		}
	}
	if _, err := pb.NewKVClient(m.conn).DeleteRange(f.Context(), &pb.DeleteRangeRequest{Key: []byte("/a/b")}); err != nil {
		f.Fatal(err)
	}
	for _, seed := range []string{
		"cluster", "samples?since=2026-12-23T12:00:00Z", "events", "session", "rare?limit=3", "backups", "backups/%2e%2e/verify",
		"ls?prefix=/a/&offset=1&limit=1&revision=3", "ls?around=%ff", "keys?prefix=%ff&preview=1", "search?text=a&after=/a", "history?key=/a/b&before=5&full=true",
		"deleted?offset=1", "diff?from=2&to=6&after=/a/b&limit=1", "revision?at=10m", "revision?of=3", "kv?key=%ff/%00", "kv?key=missing", "history?key=plain&full",
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, request string) {
		r, err := http.NewRequest(http.MethodGet, "http://localhost/api/v1/"+request, nil)
		if err != nil {
			t.Skip()
		}
		w := httptest.NewRecorder()
		m.http.ServeHTTP(w, r.WithContext(t.Context()))
		moved := w.Code/100 == 3 || !strings.HasPrefix(r.URL.Path, "/api/v1/")
		other := w.Code == http.StatusOK && w.Header().Get("Content-Type") != "application/json"
		if w.Code >= 500 || !moved && !other && !json.Valid(w.Body.Bytes()) {
			t.Errorf("GET %s: %d %s", request, w.Code, w.Body)
		}
	})
}

// An open console sends these requests each second.
func BenchmarkConsole(b *testing.B) {
	m := newMember(b, Options{})
	for _, request := range []string{"cluster", "samples?since=2026-12-23T12:00:00Z", "ls?prefix=/"} {
		b.Run("request="+request, func(b *testing.B) {
			for b.Loop() {
				w := httptest.NewRecorder()
				m.http.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/api/v1/"+request, nil))
				if w.Code != http.StatusOK {
					b.Fatal(w.Code, w.Body)
				}
			}
		})
	}
}

// A tiny document can expand to megabytes, so it waits like a large one.
func TestDocument_TakesTheSlotForLargeResponses(t *testing.T) {
	m := newMember(t, Options{})
	post := func(ctx context.Context) int {
		w, body := httptest.NewRecorder(), strings.NewReader(`{"text": "a: b"}`)
		m.http.ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodPost, "/api/v1/document", body))
		return w.Code
	}
	done, err := m.api.gate.Reads.StartText(t.Context(), true)
	if err != nil {
		t.Fatal(err)
	}
	short, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if status := post(short); status != http.StatusGatewayTimeout {
		t.Errorf("while another request has the slot: status %d", status)
	}
	done()
	for range 2 {
		if status := post(t.Context()); status != http.StatusOK {
			t.Errorf("status %d", status)
		}
	}
}
