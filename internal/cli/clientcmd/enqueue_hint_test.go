package clientcmd

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
)

func TestEnqueue_WarnsOfADuplicateOnlyWithoutAnID(t *testing.T) {
	testenv.Parallel(t)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusServiceUnavailable)
	}))
	t.Cleanup(server.Close)
	for flag, warns := range map[string]bool{"--id=order-1": false, "--attempts=1": true} {
		code, _, errs := runCommand("kvorum", "", "enqueue", "mail", "x", flag, "--command-timeout=200ms", "--endpoints="+server.URL)
		if code != 1 || !strings.Contains(errs, "may have been added") || strings.Contains(errs, "a second time") != warns {
			t.Errorf("%s yields exit code %d: %s", flag, code, errs)
		}
	}
}
