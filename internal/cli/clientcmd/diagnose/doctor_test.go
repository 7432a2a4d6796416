package diagnose

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func TestClockFindings(t *testing.T) {
	at := func(seconds float64) time.Time { return time.Unix(0, int64(seconds*1e9)) }
	for _, tt := range []struct {
		cluster, asked, answered float64
		want                     string
	}{
		{10, 10, 10, ""},
		{15, 10, 20, ""}, // a slow answer says little
		{10, 10.9, 11, ""},
		{10, 12, 13, "2s ahead of"},
		{13, 10, 11, "2s behind"},
	} {
		got := fmt.Sprint(clockFindings(at(tt.cluster), at(tt.asked), at(tt.answered)))
		if tt.want == "" && got != "[]" || !strings.Contains(got, tt.want) {
			t.Errorf("%v: %s", tt, got)
		}
	}
}

func TestWrap(t *testing.T) {
	got := style{width: 12}.wrap("one two three four\nlongerthantheline x", "  ")
	if want := "  one two\n  three four\n  longerthantheline\n  x"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// A member cannot distinguish a partition from the failure of all other members.
func TestSilence_AdvisesOtherEndpointsBeforeAStart(t *testing.T) {
	for _, session := range []string{`{"members": 3, "silent": 2}`, `{}`} {
		member := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, session) }))
		t.Cleanup(member.Close)
		advice := silence(t.Context(), patientApp(), clientv3.Config{Endpoints: []string{member.URL}})
		if before, _, ok := strings.Cut(advice, "are down, start them"); !ok || !strings.Contains(before, "--endpoints") {
			t.Errorf("%s: %s", session, advice)
		}
	}
}
