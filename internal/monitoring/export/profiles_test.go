package export

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestProfiles(t *testing.T) {
	mux := http.NewServeMux()
	RegisterProfiles(mux)
	for _, tt := range []struct {
		path, begins string
		status       int
	}{
		{"", "<!doctype html>", http.StatusOK},
		{"goroutine?debug=1", "goroutine profile: total ", http.StatusOK},
		{"heap?gc=1", "\x1f\x8b", http.StatusOK}, // gzip
		{"profile?seconds=0.01", "\x1f\x8b", http.StatusOK},
		{"trace?seconds=0.01", "go 1.", http.StatusOK},
		{"heap?seconds=1", "only profile and trace accept a duration", http.StatusBadRequest},
		{"none", "unknown profile", http.StatusNotFound},
	} {
		w := httptest.NewRecorder()
		mux.ServeHTTP(w, httptest.NewRequest("GET", ProfilesPath+tt.path, nil))
		if w.Code != tt.status || !strings.HasPrefix(w.Body.String(), tt.begins) {
			t.Errorf("%s: status %d, %.40q", tt.path, w.Code, w.Body.String())
		}
	}
}
