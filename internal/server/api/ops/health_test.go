package ops

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/kvorum/kvorum/internal/server/memberinfo"
)

type readableMember struct {
	Member
	stuck bool
}

func (readableMember) Read(context.Context, bool) error { return nil }
func (m readableMember) Status() memberinfo.Status      { return memberinfo.Status{Stuck: m.stuck} }

func TestLivez_FailsIfTheRaftLoopIsStuck(t *testing.T) {
	for stuck, want := range map[bool]int{false: http.StatusOK, true: http.StatusServiceUnavailable} {
		mux, response := http.NewServeMux(), httptest.NewRecorder()
		registerHealth(mux, readableMember{stuck: stuck}, newHealthMetrics(nil))
		mux.ServeHTTP(response, httptest.NewRequest("GET", "/livez", nil))
		if response.Code != want {
			t.Errorf("stuck %v: status %d: %s", stuck, response.Code, response.Body)
		}
	}
}
