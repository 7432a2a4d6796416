package diagnose

import (
	"context"
	"encoding/pem"
	"io"
	"log"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli"
)

// Clients on the machine of a member reach it without TLS, and the others with the cluster's own CA.
func TestOtherMembers_AreTrustedByTheClustersCA(t *testing.T) {
	member := httptest.NewUnstartedServer(nil)
	member.EnableHTTP2 = true
	member.Config.ErrorLog = log.New(io.Discard, "", 0)
	member.StartTLS()
	defer member.Close()
	ca := filepath.Join(t.TempDir(), "ca.crt")
	if err := os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: member.Certificate().Raw}), 0o600); err != nil {
		t.Fatal(err)
	}
	local := clientv3.Config{Endpoints: []string{"127.0.0.1:2379"}}

	trusting := &cli.App{Trusted: []string{ca}}
	if hint, open := cli.Probe(context.Background(), member.URL, trusting.Only(local, member.URL).TLS, timeout); !open {
		t.Error(hint)
	}

	reason := whyNoResponse(context.Background(), new(cli.App), local, []string{member.URL}, context.DeadlineExceeded)
	if !strings.Contains(reason, "unknown CA: add --cacert") {
		t.Errorf("without the CA, the reason is %q", reason)
	}
	reason = whyNoResponse(context.Background(), new(cli.App), local, []string{"http://127.0.0.1:1"}, context.DeadlineExceeded)
	if want := "Cannot connect to http://127.0.0.1:1: connection refused. Is the server running there?"; reason != want {
		t.Errorf("the reason is %q, want %q", reason, want)
	}
}

func TestStatus_Versions(t *testing.T) {
	for _, c := range []struct {
		versions [3]string
		want     string
	}{
		{[3]string{"v1.3.0", "v1.3.0", "v1.3.0"}, "v1.3.0"},
		{[3]string{"v1.3.0", "v1.2.0", "v1.3.0"}, "v1.2.0 on m2; v1.3.0 on m1, m3"},
		{[3]string{"v1.3.0", "", "v1.3.0"}, "v1.3.0"}, // m2 does not answer
		{[3]string{}, ""}, // etcd
	} {
		s := clusterStatus{Members: []memberStatus{
			{Name: "m3", Kvorum: c.versions[2]}, {Name: "m1", Kvorum: c.versions[0]}, {Name: "m2", Kvorum: c.versions[1]},
		}}
		if got := s.versions(); got != c.want {
			t.Errorf("%v: got %q, want %q", c.versions, got, c.want)
		}
	}
}
