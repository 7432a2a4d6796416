package clientcmd

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/services"
	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/kvorumtest"
)

// doctorInterval is the time between runs of doctor while a finding takes seconds to appear.
const doctorInterval = 250 * time.Millisecond

// hostFindings concern the machine that runs the test. They hide the exit code.
var hostFindings = map[string]bool{"disk-almost-full": true, "inodes-almost-used": true, "disk-slow": true, "swapping": true}

// findingsOf runs doctor, and returns its exit code and the IDs of its findings.
func findingsOf(t *testing.T, flags ...string) (code int, ids []string) {
	t.Helper()
	code, out, errs := runCommand("kvorum", "", append([]string{"doctor", "-w=json"}, flags...)...)
	var d struct{ Findings []struct{ ID string } }
	if err := json.Unmarshal([]byte(out), &d); err != nil {
		t.Logf("doctor: %v: %s", err, errs) // a login can time out on a busy machine
		return code, []string{"no output"}
	}
	for _, f := range d.Findings {
		if hostFindings[f.ID] {
			code = 0
			continue
		}
		ids = append(ids, f.ID)
	}
	return code, ids
}

// awaitFindings waits until doctor reports exactly the given findings, and exits with 0.
func awaitFindings(t *testing.T, want []string, flags ...string) {
	t.Helper()
	wait.For(t, fmt.Sprintf("the findings %q and exit code 0", want), func() bool {
		code, ids := findingsOf(t, flags...)
		return code == 0 && slices.Equal(ids, want)
	})
}

func mustRun(t *testing.T, endpoint string, lines ...string) {
	t.Helper()
	for _, line := range lines {
		if code, _, errs := runCommand("kvorum", "", append(strings.Fields(line), "--endpoints="+endpoint)...); code != 0 {
			t.Fatalf("%s: %s", line, errs)
		}
	}
}

func TestDoctor_TellsATeamAboutItsOwnQuotas(t *testing.T) {
	endpoint := kvorumtest.Start(t, 1, "--bcrypt-cost=4").Endpoints()[0]
	at := "--endpoints=" + endpoint
	awaitFindings(t, nil, at)
	mustRun(t, endpoint, "user add root:r", "user grant-role root root", "user add kim:k", "user add ben:b",
		"role add shop", "role grant-permission shop readwrite --prefix /shop/", "user grant-role kim shop",
		"quota set /shop/ --keys 1", "quota set --for-user kim --leases 1", "auth enable",
		"put /shop/a 1 --user=kim:k", "lease grant 600 --user=kim:k")
	awaitFindings(t, []string{"prefix-quota-almost-used", "user-quota-almost-used"}, at, "--user=kim:k")
	awaitFindings(t, nil, at, "--user=ben:b")

	code, out, _ := runCommand("kvorum", "", "doctor", at, "--user=root:r")
	remedies := regexp.MustCompile(`kvorum (quota set .*)`).FindAllStringSubmatch(out, -1)
	if code != 1 || len(remedies) != 2 || !strings.Contains(out, "CHECK   The user kim holds 1 of 1") {
		t.Fatalf("exit code %d:\n%s", code, out)
	}
	for _, remedy := range remedies {
		mustRun(t, endpoint, strings.ReplaceAll(remedy[1], `"`, "")+" --user=root:r")
	}
	awaitFindings(t, nil, at, "--user=kim:k")
}

func TestDoctor_WarnsOfAHistoryThatIsNotCompacted(t *testing.T) {
	testenv.Full(t)
	fill := func(flags ...string) (endpoint string) {
		cluster := kvorumtest.Start(t, 1, append(flags, "--quota-backend-bytes=16777216")...)
		for range 20 {
			value := make([]byte, 100<<10)
			_, _ = rand.Read(value) // it never fails
			if _, err := cluster.Client().Put(t.Context(), "/config/a", string(value)); err != nil {
				t.Fatal(err)
			}
		}
		return "--endpoints=" + cluster.Endpoints()[0]
	}
	plain := fill("--auto-compaction-when-full=false")
	awaitFindings(t, []string{"history-fills-quota"}, plain)
	_, out, _ := runCommand("kvorum", "", "doctor", plain)
	remedy := regexp.MustCompile(`--auto-compaction[\w=-]+`).FindAllString(out, -1)
	if len(remedy) != 1 {
		t.Fatalf("no remedy:\n%s", out)
	}
	if _, ids := findingsOf(t, fill(remedy...)); len(ids) > 0 {
		t.Errorf("with %q: %q", remedy, ids)
	}
}

func TestDoctor_NoticesRefusedRenewals(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	for name, renew := range map[string]func(*testing.T, *kvorumtest.Cluster){
		"keep-alive": func(t *testing.T, c *kvorumtest.Cluster) {
			stream, err := pb.NewLeaseClient(c.Client().ActiveConnection()).LeaseKeepAlive(t.Context())
			if err == nil && stream.Send(&pb.LeaseKeepAliveRequest{ID: 1}) == nil {
				_, _ = stream.Recv() // the finding shows the result
			}
		},
		"heartbeat": func(t *testing.T, c *kvorumtest.Cluster) {
			r, _ := http.NewRequestWithContext(t.Context(), "PUT", c.Endpoints()[0]+"/api/v1/services/web/n1", nil)
			r.Header.Set("Authorization", "expired")
			if response, err := http.DefaultClient.Do(r); err == nil {
				response.Body.Close()
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cluster := kvorumtest.Start(t, 1, "--bcrypt-cost=4")
			endpoint := cluster.Endpoints()[0]
			lease := &pb.LeaseGrantRequest{ID: 1, TTL: 600}
			if _, err := pb.NewLeaseClient(cluster.Client().ActiveConnection()).LeaseGrant(t.Context(), lease); err != nil {
				t.Fatal(err)
			}
			mustRun(t, endpoint, "put /a 1 --lease=1", "user add root:r", "user grant-role root root", "auth enable")
			wait.For(t, "the finding", func() bool {
				renew(t, cluster)
				pause.For(t.Context(), doctorInterval)
				code, ids := findingsOf(t, "--endpoints="+endpoint, "--user=root:r")
				return code == 0 && slices.Equal(ids, []string{"renewals-refused"})
			})
		})
	}
}

func TestDoctor_NoticesAStaleCatalog(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	cluster := kvorumtest.Start(t, 3)
	endpoint := cluster.Endpoints()[0]
	store := kvstore.NewStore(cluster.Client().ActiveConnection())
	failing := &services.Registration{Service: "web", ID: "n1", Weight: 1, TTL: time.Hour, Failing: "timeout"}
	if _, err := services.Heartbeat(t.Context(), store, failing); err != nil {
		t.Fatal(err)
	}
	down := []string{"service-down"}
	awaitFindings(t, down, "--endpoints="+endpoint) // the catalog is loaded
	cluster.Partition(0)
	wait.For(t, "the finding", func() bool {
		pause.For(t.Context(), doctorInterval)
		_, ids := findingsOf(t, "--endpoints="+endpoint)
		return slices.Contains(ids, "catalog-stale")
	})
	cluster.Heal()
	awaitFindings(t, down, "--endpoints="+endpoint)
}

func TestDoctor_NamesTheFolderThatFillsTheStore(t *testing.T) {
	testenv.Full(t)
	cluster := kvorumtest.Start(t, 1, "--quota-backend-bytes=8388608")
	at := "--endpoints=" + cluster.Endpoints()[0]
	mustRun(t, cluster.Endpoints()[0], "put /apps/shop/a 1000", "put /apps/readme 1")
	for i := range 70 {
		value := make([]byte, 100<<10)
		_, _ = rand.Read(value) // it never fails
		if _, err := cluster.Client().Put(t.Context(), fmt.Sprint("/apps/billing/", i), string(value)); err != nil {
			t.Fatal(err)
		}
	}
	rows := regexp.MustCompile(`^PREFIX .*\n/apps/billing/ +70 .*\n/apps/shop/ +1 .*\n\(others\) +1 .*\n$`)
	if _, out, errs := runCommand("kvorum", "", "top", "/apps", at); !rows.MatchString(out) {
		t.Errorf("top prints:\n%s%s", out, errs)
	}
	wait.For(t, "a quota for /apps/billing/ alone", func() bool {
		_, out, _ := runCommand("kvorum", "", "doctor", at)
		return strings.Contains(out, `quota set "/apps/billing/"`) && strings.Count(out, "quota set") == 1
	})
}
