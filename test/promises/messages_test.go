//go:build process

package promises

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/launch"
	"github.com/kvorum/kvorum/internal/testenv/port"
	"github.com/kvorum/kvorum/internal/testenv/process"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// sampleQuota is the flag with a quota of 3 GiB, which differs from the default.
const sampleQuota = "--quota-backend-bytes=3221225472"

// TestMessages sends the messages that the clients, proxies and members of the last release add to etcd's API. They are written as
// bytes, so that a change of a .proto file cannot change them. That release must pass too.
func TestMessages(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	release := lastRelease(t).program
	for name, binary := range map[string]string{"release": release, "current": current(t).program} {
		t.Run(name, func(t *testing.T) {
			server := process.Start(t, process.Options{Binary: binary, Flags: []string{sampleQuota}})
			server.AwaitFormat(t)
			w := wire{t, server.Dial(t)}
			w.grantsWithATransaction()
			w.renewsAndAdmits()
			w.claimsAJob()
			w.servesAWorker()
			w.reportsProxyAndClipsPermissions(binary, server)
			w.reportsLeaderAndAncestor(process.Start(t, process.Options{Binary: binary, Flags: []string{"--follow=" + server.ClientURL()}}))
			wantSpaceAtPeerPort(t, server)
			wantSettingsAtPeerPort(t, binary, release)
		})
	}
}

// A wire sends encoded messages.
type wire struct {
	t    *testing.T
	conn *grpc.ClientConn
}

// A message is an encoded protocol buffer.
type message string

// field returns the first value of a field: its bytes, or the bytes of its varint.
func (m message) field(number protowire.Number) message {
	for b := []byte(m); len(b) > 0; {
		got, kind, n := protowire.ConsumeField(b)
		if n < 0 {
			break
		}
		if value := b[protowire.SizeTag(got):n]; got == number {
			if kind == protowire.BytesType {
				value, _ = protowire.ConsumeBytes(value)
			}
			return message(value)
		}
		b = b[n:]
	}
	return ""
}

// opaque returns a message type without fields, which therefore keeps any bytes as they are.
func opaque(m message) *emptypb.Empty {
	e := new(emptypb.Empty)
	e.ProtoReflect().SetUnknown([]byte(m))
	return e
}

func (w wire) try(ctx context.Context, method string, request message) (_ message, trailer metadata.MD, _ error) {
	response := opaque("")
	err := w.conn.Invoke(ctx, method, opaque(request), response, grpc.Trailer(&trailer))
	return message(response.ProtoReflect().GetUnknown()), trailer, err
}

func (w wire) call(method string, request message, headers ...string) message {
	w.t.Helper()
	response, _, err := w.try(metadata.AppendToOutgoingContext(w.t.Context(), headers...), method, request)
	must(w.t, err)
	return response
}

func (w wire) want(what string, got, want message) {
	w.t.Helper()
	if got != want {
		w.t.Errorf("%s is %q, want %q", what, got, want)
	}
}

// grantsWithATransaction puts the key k with the new lease 7 (commit 2e63643e).
func (w wire) grantsWithATransaction() {
	r := w.call("/etcdserverpb.KV/Txn", "\x12\x07\x12\x05\x0a\x01k\x18\x07", "kvorum-grant", "100")
	w.want("the granted TTL", r.field(1000), "\x64")
}

// renewsAndAdmits sends a heartbeat for that lease and for the unknown lease 8 (c724a620), and takes a turn (6df36970).
func (w wire) renewsAndAdmits() {
	r := w.call("/kvorum.heartbeat.Heartbeats/Send", "\x0a\x03\x0a\x01\x07"+"\x0a\x03\x0a\x01\x08")
	w.want("the list of intact holdings", r.field(2), "\x01\x00")
	if r.field(9) == "" {
		w.t.Errorf("the response %q has no interval", r)
	}

	ctx, endTurn := context.WithCancel(w.t.Context())
	defer endTurn()
	turn, err := w.conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, "/kvorum.heartbeat.Turns/Take")
	must(w.t, err)
	must(w.t, turn.SendMsg(opaque("")))
	must(w.t, turn.CloseSend())
	var granted message
	for granted.field(1) != "\x01" {
		response := opaque("")
		must(w.t, turn.RecvMsg(response))
		granted = message(response.ProtoReflect().GetUnknown())
	}
	w.want("the history ID of the turn", granted.field(2), r.field(4))
}

const (
	queues     = "/kvorum.queue.Queues/"
	tenMinutes = "\x80\xe0\xa5\x96\xbb\x11"
)

// enqueue returns the response to a job without its last field, the mark, which the last release neither sends nor reads.
func (w wire) enqueue(job message, headers ...string) message {
	response := w.call(queues+"Enqueue", job, headers...)
	mark := protowire.AppendString(protowire.AppendTag(nil, 6, protowire.BytesType), string(response.field(6)))
	return message(strings.TrimSuffix(string(response), string(mark)))
}

// claimsAJob adds a job to the queue r, and claims it as a proxy does (c724a620).
func (w wire) claimsAJob() {
	const job = "\x12\x01r\x1a\x12\x0a\x02hi\x18\x05\x20\x64\x2a\x01a\x30" + tenMinutes // with 5 attempts, a length of 100, and the key a
	w.want("the response to a job", w.enqueue(job), "\x08\x01")
	w.want("the response to its duplicate", w.enqueue(job), "\x08\x01\x10\x01")

	claim := w.call(queues+"Claim", "\x12\x01r\x1a\x0a\x08"+tenMinutes+"\x12\x01w").field(1)
	w.want("the body of the claim", claim.field(4), "hi")
	if claim.field(1) == "" || !strings.Contains(string(claim.field(2)), `"w"`) || claim.field(3) == "" {
		w.t.Errorf("the claim %q lacks its receipt, its worker or the earlier job", claim)
	}
}

// reportsLeaderAndAncestor reads the trailers of health checks: that of a leader (854ded85), and the lineage of a promoted
// standby, whose first ancestor is its source at revision 0 (36d783df).
func (w wire) reportsLeaderAndAncestor(standby *process.Server) {
	trailerOf := func(w wire, name string) []string {
		_, trailer, err := w.try(w.t.Context(), "/grpc.health.v1.Health/Check", "")
		must(w.t, err)
		return trailer.Get(name)
	}
	if got := trailerOf(w, "kvorum-leader"); !slices.Equal(got, []string{"true"}) {
		w.t.Errorf("the leader's trailer is %q", got)
	}

	const lineage, idBytes = "kvorum-lineage-bin", 16
	promoted := wire{w.t, standby.Dial(w.t)}
	wait.For(w.t, "the promotion", func() bool {
		_, _, err := promoted.try(w.t.Context(), "/kvorum.follow.Follow/Promote", "")
		return err == nil
	})
	source, got := trailerOf(w, lineage)[0][:idBytes], trailerOf(promoted, lineage)[0]
	w.want("the list of ancestors", message(got[idBytes+1:]), message(source+"\x00\x00\x00\x00\x00\x00\x00\x00"))
}

// servesAWorker adds a job, takes it, renews the claim and releases it (356df903). The first two calls are repeated.
func (w wire) servesAWorker() {
	const (
		job  = "\x12\x01q\x1a\x0f\x0a\x02hi\x18\x02\x20\x64\x30" + tenMinutes // with 2 attempts
		take = "\x0a\x01q\x12\x0a\x08" + tenMinutes + "\x12\x01w"
		id   = "idempotency-key"
	)
	w.want("the response to a job", w.enqueue(job, id, "e"), "\x08\x01")
	w.want("the response to its repetition", w.enqueue(job, id, "e"), "\x08\x01\x10\x01")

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

// Members of the last release add these fields to the facts that they exchange (66140011).
func TestMessages_RisksAmongFacts(t *testing.T) {
	kinds := map[string]health.RiskKind{
		"certificate-files": health.CertificateFiles, "peer-certificate": health.PeerCertificate, "peer-handshake": health.PeerHandshake,
		"client-certificate": health.ClientCertificate, "invalid-settings": health.InvalidSettings, "harmful-settings": health.HarmfulSettings,
		"misspelt-setting": health.MisspeltSetting,
		"lost-address":     health.LostAddress, "public-address": health.PublicAddress, "small-quota": health.SmallQuota,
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
