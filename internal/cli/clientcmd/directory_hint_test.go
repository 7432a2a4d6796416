package clientcmd

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestDirectories_DistinguishAnOutageFromAMissingAPI(t *testing.T) {
	for status, want := range map[int]string{http.StatusNotFound: "--enable-v2", http.StatusServiceUnavailable: "kvorum doctor"} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) }))
		t.Cleanup(server.Close)
		if code, _, errs := runCommand("kvorum", "", "mk", "/a", "1", "--endpoints="+server.URL); code != 1 || !strings.Contains(errs, want) {
			t.Errorf("status %d yields exit code %d: %s", status, code, errs)
		}
	}
}
