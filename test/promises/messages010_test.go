//go:build process

package promises

import (
	"encoding/json"
	"io"
	"net/http"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/launch"
	"github.com/kvorum/kvorum/test/compat/process"
	"github.com/kvorum/kvorum/test/internal/program"
	"github.com/kvorum/kvorum/test/port"
)

// sampleQuota is the flag with a quota of 3 GiB, which differs from the default.
const sampleQuota = "--quota-backend-bytes=3221225472"

// TestMessages_Of010 is TestMessages for the messages that the clients, proxies and members of 0.10.0 have added.
func TestMessages_Of010(t *testing.T) {
	testenv.Full(t)
	release := program.Build(t, program.CommitOf("0.10.0"))
	for name, binary := range map[string]string{"0.10.0": release, "current": program.Current(t)} {
		t.Run(name, func(t *testing.T) {
			server := process.Start(t, process.Options{Binary: binary, Flags: []string{sampleQuota}})
			server.AwaitFormat(t)
			w := wire{t, server.Dial(t)}
			w.servesAWorker()
			w.reportsProxyAndClipsPermissions(binary, server)
			wantSpaceAtPeerPort(t, server)
			wantSettingsAtPeerPort(t, binary, release)
		})
	}
}

// servesAWorker adds a job, takes it, renews the claim and releases it (356df903). The first two calls are repeated.
func (w wire) servesAWorker() {
	const (
		queues     = "/kvorum.queue.Queues/"
		tenMinutes = "\x80\xe0\xa5\x96\xbb\x11"
		job        = "\x12\x01q\x1a\x0f\x0a\x02hi\x18\x02\x20\x64\x30" + tenMinutes // with 2 attempts
		take       = "\x0a\x01q\x12\x0a\x08" + tenMinutes + "\x12\x01w"
		id         = "idempotency-key"
	)
	w.want("the response to a job", w.call(queues+"Enqueue", job, id, "e"), "\x08\x01")
	w.want("the response to its repetition", w.call(queues+"Enqueue", job, id, "e"), "\x08\x01\x10\x01")

	taken := w.call(queues+"Take", take, id, "t")
	w.want("the ID, attempt and body of the job", taken.field(2)+taken.field(3)+taken.field(4), "\x01\x01hi")
	w.want("the receipt of a repeated take", w.call(queues+"Take", take, id, "t", "kvorum-repetition", "1").field(1), taken.field(1))
	w.want("the probe for the first command of the take", w.call(queues+"Claim", "\x12\x01q\x20\x01", id, "t#0"), "\x20\x01")

	claimOf := func(taken message) message {
		return "\x12\x01q\x1a" + message([]byte{byte(len(taken.field(1)))}) + taken.field(1)
	}
	w.want("the response to a renewal", w.call(queues+"Renew", claimOf(taken)), "")
	w.want("the response to a release", w.call(queues+"Release", claimOf(taken)+"\x2a\x02no"), "")
	w.want("the response to a late renewal", w.call(queues+"Renew", claimOf(taken)), "\x08\x01")
	w.want("the response to a late release", w.call(queues+"Release", claimOf(taken)), "\x08\x01")
	w.want("the release of the last attempt", w.call(queues+"Release", claimOf(w.call(queues+"Take", take))), "\x10\x01")

	w.call(queues+"Enqueue", job)
	delayed := w.call(queues+"Release", claimOf(w.call(queues+"Take", take))+"\x20\x80\x94\xeb\xdc\x03") // by a second
	w.want("the response to a release with a delay", delayed, "\x18\x01")
}

// reportsProxyAndClipsPermissions reads the trailer of a proxy's health check (eba010f5), and a permission for the keys from a to z
// in the namespace n (6dc719e2).
func (w wire) reportsProxyAndClipsPermissions(binary string, server *process.Server) {
	const auth = "/etcdserverpb.Auth/"
	w.call(auth+"RoleAdd", "\x0a\x01r")
	w.call(auth+"RoleGrantPermission", "\x0a\x01r\x12\x06\x12\x01a\x1a\x01z")

	address := port.Free(w.t)
	args := []string{"kvorum", "proxy", "--endpoints=" + server.ClientAddr, "--listen-addr=" + address, "--namespace=n"}
	launch.Start(w.t, &exec.Cmd{Path: binary, Args: args}).AwaitOutput(w.t, "started gRPC proxy")
	proxy := wire{w.t, (&process.Server{ClientAddr: address}).Dial(w.t)}
	proxy.want("the permission", proxy.call(auth+"RoleGet", "\x0a\x01r").field(2), "")
	proxy.want("the clipped permission", proxy.call(auth+"RoleGet", "\x0a\x01r", "kvorum-clip-permissions", "true").field(2), "\x1a\x01\x00")

	_, trailer, err := proxy.try(w.t.Context(), "/grpc.health.v1.Health/Check", "")
	if got := trailer.Get("kvorum-proxy"); err != nil || !slices.Equal(got, []string{"true"}) {
		w.t.Errorf("the proxy's trailer is %q: %v", got, err)
	}
}

// wantSpaceAtPeerPort expects the size of the data and the quota in a header (d294dc76), and the refusal of a new member whose quota is
// too low (66140011).
func wantSpaceAtPeerPort(t *testing.T, server *process.Server) {
	r, err := http.Get(server.PeerURL() + "/members")
	must(t, err)
	r.Body.Close()
	if space := r.Header.Get("Kvorum-Space"); !regexp.MustCompile(`^[1-9]\d* 3221225472$`).MatchString(space) {
		t.Errorf("the header with the space is %q", space)
	}

	join := `{"name":"new","peerURLs":["http://127.0.0.1:1"],"token":"` + server.Token + `","quota":1}`
	r, err = http.Post(server.PeerURL()+"/members", "application/json", strings.NewReader(join))
	must(t, err)
	defer r.Body.Close()
	if reason, _ := io.ReadAll(r.Body); r.StatusCode != http.StatusConflict || !strings.Contains(string(reason), sampleQuota) {
		t.Errorf("a join with a quota of one byte returns %s: %s", r.Status, reason)
	}
}

// wantSettingsAtPeerPort lets the release's join-token request the settings (66140011), which needs a certificate of the cluster's CA.
func wantSettingsAtPeerPort(t *testing.T, binary, release string) {
	url := "https://" + port.Free(t)
	server := process.Start(t, process.Options{Binary: binary, Flags: []string{
		sampleQuota, "--listen-peer-urls=" + url, "--initial-advertise-peer-urls=" + url, "--initial-cluster=m1=" + url,
	}})
	if command := run(t, release, "join-token", "--data-dir="+server.DataDir); !strings.Contains(command, "--quota-backend-bytes") {
		t.Errorf("the command for a new member lacks the quota: %s", command)
	}
}

// Members of 0.10.0 add these fields to the facts that they exchange (66140011).
func TestMessages_RisksAmongFacts(t *testing.T) {
	kinds := map[string]health.RiskKind{
		"certificate-files": health.CertificateFiles, "peer-certificate": health.PeerCertificate, "peer-handshake": health.PeerHandshake,
		"client-certificate": health.ClientCertificate, "invalid-settings": health.InvalidSettings, "harmful-settings": health.HarmfulSettings,
		"lost-address": health.LostAddress, "public-address": health.PublicAddress, "small-quota": health.SmallQuota,
		"no-backups": health.NoBackups, "backups-fail": health.BackupsFail,
	}
	for text, kind := range kinds {
		var got health.Facts
		must(t, json.Unmarshal([]byte(`{"risks":[{"kind":"`+text+`","detail":"why","peer":7}],"moved_to":["http://m1:2380"]}`), &got))
		want := health.Outlook{Risks: []health.Risk{{Kind: kind, Detail: "why", Peer: 7}}, MovedTo: []string{"http://m1:2380"}}
		if diff := cmp.Diff(want, got.Outlook); diff != "" {
			t.Errorf("-want +got\n%s", diff)
		}
	}
}
