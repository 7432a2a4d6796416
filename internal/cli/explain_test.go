package cli

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/connect/failover"
)

func TestExplain_UnhealthyCluster(t *testing.T) {
	f := new(App).Explain(t.Context(), clientv3.Config{}, rpctypes.ErrUnhealthy)
	if strings.Contains(f.Hint, "quorum") || !strings.Contains(f.Hint, "member remove") {
		t.Errorf("two of three members run, and the hint is %q", f.Hint)
	}
}

func TestExplain_ResponseIsNotSilence(t *testing.T) {
	server := httptest.NewServer(nil)
	defer server.Close()
	err := status.Error(codes.Unavailable, "kvorum: this read replica is not up to date: use another member")
	f := new(App).Explain(t.Context(), clientv3.Config{Endpoints: []string{server.URL}}, err)
	if f.Code != exit.Error || strings.Contains(f.Hint, "did not respond") {
		t.Errorf("exit code %d, hint %q", f.Code, f.Hint)
	}
}

func TestExplain_InterruptionDoesNotBlameAHealthyMember(t *testing.T) {
	healthy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, `{"health":"true"}`)
	}))
	defer healthy.Close()
	for _, err := range []error{failover.ErrAbandoned, status.Error(codes.Unavailable, "error reading from server: EOF")} {
		for _, user := range []string{"", "root"} {
			f := new(App).Explain(t.Context(), clientv3.Config{Endpoints: []string{healthy.URL}, Username: user}, err)
			if want := healthy.URL + " is healthy, so the command may succeed if you repeat it."; f.Hint != want || f.Code != exit.Error {
				t.Errorf("%v, user %q: exit code %d, hint %q", err, user, f.Code, f.Hint)
			}
		}
	}
}

func TestExplain_SuspendedUser(t *testing.T) {
	err := status.Error(codes.PermissionDenied, "kvorum: the user is suspended: an administrator can resume it")
	for _, err := range []error{err, ReasonOf(errors.New(err.Error()))} {
		if f := new(App).Explain(t.Context(), clientv3.Config{}, err); f.Code != exit.Permission {
			t.Errorf("%v: exit code %d", err, f.Code)
		}
	}
}

func TestExplain_NoSpaceDependsOnTheAlarm(t *testing.T) {
	for health, alarm := range map[string]bool{`{"health":"true"}`: false, `{"reason":"ALARM NOSPACE"}`: true} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			io.WriteString(w, health)
		}))
		a := new(App)
		a.CommandTimeout = time.Minute
		hint := a.Explain(t.Context(), clientv3.Config{Endpoints: []string{server.URL}}, rpctypes.ErrNoSpace).Hint
		server.Close()
		if strings.Contains(hint, "only reads") != alarm || strings.Contains(hint, "quota list") == alarm {
			t.Errorf("%s: %s", health, hint)
		}
	}
}
