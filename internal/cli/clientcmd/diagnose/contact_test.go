package diagnose

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/testenv/port"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// patientApp returns an App whose timeouts do not expire on a busy machine.
func patientApp() *cli.App {
	a := &cli.App{}
	a.DialTimeout, a.CommandTimeout = timeout, timeout
	return a
}

func TestAskAndContact_KeepsTheFirstReportIfTheSecondRequestFails(t *testing.T) {
	t.Parallel()
	var asked atomic.Bool
	closed := "http://" + port.Free(t)
	member := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasSuffix(r.URL.Path, "/cluster") || asked.Swap(true) {
			w.WriteHeader(http.StatusInternalServerError)
			return
		}
		fmt.Fprintf(w, `{"status": {"id": "healthy"}, "members": [{"id": "2", "answers": true, "client_urls": [%q]}]}`, closed)
	}))
	defer member.Close()
	r, found, err := askAndContact(t.Context(), patientApp(), clientv3.Config{Endpoints: []string{member.URL}})
	if err != nil || r.Status.ID != "healthy" || found[2].advice != health.SettlingAdvice {
		t.Errorf("verdict %q, discrepancies %+v, error %v", r.Status.ID, found, err)
	}
}

func TestAskAndContact_AsksAgainAboutAMemberThatHasJustStarted(t *testing.T) {
	t.Parallel()
	var asked atomic.Bool
	member := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/cluster") {
			fmt.Fprintf(w, `{"members": [{"id": "2", "answers": %t, "client_urls": ["http://%s"]}]}`, asked.Swap(true), r.Host)
		} else {
			fmt.Fprint(w, `{"health": "true"}`)
		}
	}))
	defer member.Close()
	r, found, err := askAndContact(t.Context(), patientApp(), clientv3.Config{Endpoints: []string{member.URL}})
	if err != nil || !r.Members[0].Answers || len(found) > 0 {
		t.Errorf("members %+v, discrepancies %+v, error %v", r.Members, found, err)
	}
}

func TestWhyUnreachable_ConnectsOnce(t *testing.T) {
	var connections atomic.Int32
	member := httptest.NewUnstartedServer(http.NotFoundHandler())
	member.Config.ConnState = func(_ net.Conn, state http.ConnState) {
		if state == http.StateNew {
			connections.Add(1)
		}
	}
	member.Start()
	defer member.Close()
	advice := whyUnreachable(t.Context(), patientApp(), clientv3.Config{}, &health.Member{ClientURLs: []string{member.URL}})
	if advice != "" || connections.Load() != 1 {
		t.Errorf("%d connections, advice %q", connections.Load(), advice)
	}
}

func TestWhyUnreachable_NamesTheCause(t *testing.T) {
	t.Parallel()
	why := func(a *cli.App, urls ...string) string {
		return whyUnreachable(t.Context(), a, clientv3.Config{}, &health.Member{ClientURLs: urls})
	}
	closed := "http://" + port.Free(t)
	if advice := why(patientApp(), closed); !strings.Contains(advice, "(connection refused)") {
		t.Errorf("a closed port: %q", advice)
	}

	untrusted := httptest.NewTLSServer(http.NotFoundHandler())
	defer untrusted.Close()
	if advice := why(patientApp(), closed, untrusted.URL); advice != "" {
		t.Errorf("a second URL with an unknown CA: %q", advice)
	}

	frozen := httptest.NewUnstartedServer(nil) // It listens, but never accepts.
	defer frozen.Close()
	wait.For(t, "advice about a frozen member", func() bool { // On a busy machine, the dial may time out.
		return strings.Contains(why(new(cli.App), "https://"+frozen.Listener.Addr().String()), "accepts connections")
	})
}
