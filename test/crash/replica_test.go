//go:build process

package crash

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/miekg/dns"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/network"
)

const servesClients = "ready to serve client requests"

// startJoining starts a member that joins at another one, unless it has data.
func (c *cluster) startJoining(m, at *clusterMember, flags ...string) {
	c.t.Helper()
	c.join(m, slices.Concat(c.flags, []string{"--initial-advertise-peer-urls=" + m.url, "--join=" + at.peer}, flags)...)
}

// addReplica adds a read replica and waits until it serves.
func (c *cluster) addReplica(flags ...string) *clusterMember {
	c.t.Helper()
	r := c.newMember()
	c.startJoining(r, c.members[0], append(flags, "--replica")...)
	c.awaitLog(r, servesClients)
	r.id = c.status(r).Header.MemberId
	return r
}

// succeeds retries a request until a member answers it, and fails the test if the answer is an error.
func succeeds(t *testing.T, what string, request func() error) {
	t.Helper()
	if err := insist(t, request); err != nil {
		t.Fatalf("%s: %v", what, err)
	}
}

// awaitHTTP repeats a request until its response has a status and contains a text.
func (c *cluster) awaitHTTP(m *clusterMember, request string, code int, text string) {
	c.t.Helper()
	method, path, _ := strings.Cut(request, " ")
	c.await(fmt.Sprintf("%s to return %d and %q", request, code, text), func() bool {
		r, err := http.NewRequestWithContext(c.t.Context(), method, m.site.url()+path, nil)
		if err != nil {
			c.t.Fatal(err)
		}
		response, err := http.DefaultClient.Do(r)
		if err != nil {
			return false
		}
		defer response.Body.Close()
		body, _ := io.ReadAll(response.Body)
		return response.StatusCode == code && strings.Contains(string(body), text)
	})
}

// awaitDNS repeats the query for the service "web" until its response has a code.
func (c *cluster) awaitDNS(address string, code int) {
	c.t.Helper()
	c.await("the DNS response "+dns.RcodeToString[code], func() bool {
		response, err := dns.Exchange(new(dns.Msg).SetQuestion("web.service.kvorum.internal.", dns.TypeA), address)
		return err == nil && response.Rcode == code
	})
}

// dnsAddress returns the address that the system has chosen for a member's DNS server.
func (c *cluster) dnsAddress(m *clusterMember) string {
	c.awaitLog(m, "serving DNS")
	_, rest, _ := strings.Cut(m.Log.String(), `"serving DNS","address":"`)
	address, _, _ := strings.Cut(rest, `"`)
	return address
}

// A replica that is cut off stops serving, also after a restart, because it does not learn of revoked rights.
func TestReplica_StopsServingWhileCutOff(t *testing.T) {
	testenv.Campaign(t)
	t.Parallel()
	c := &cluster{t: t, network: network.New(), flags: slices.Concat(clusterFlags, []string{"--enable-v2=true"})}
	c.bootstrap(1)
	ctx, voter := t.Context(), c.members[0]
	flags := []string{"--replica", "--replica-max-staleness=3s", "--listen-dns=127.0.0.1:0"}
	r := c.addReplica(flags...)
	resolver := c.dnsAddress(r)
	c.awaitHTTP(r, "PUT /api/v1/services/web/n1?addr=10.0.0.1:80&ttl=600", http.StatusOK, "")
	c.awaitHTTP(r, "GET /api/v1/services/web", http.StatusOK, "10.0.0.1")
	c.awaitDNS(resolver, dns.RcodeSuccess)

	var poll *http.Response
	c.await("a v2 wait", func() bool {
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, r.site.url()+"/v2/keys/never?wait=true", nil)
		must(t, err)
		if poll, err = http.DefaultClient.Do(request); err != nil {
			return false
		}
		body := poll.Body
		t.Cleanup(func() { body.Close() })
		return poll.StatusCode == http.StatusOK
	})
	var watch pb.Watch_WatchClient
	succeeds(t, "watch", func() (err error) {
		if watch, err = pb.NewWatchClient(r.client.ActiveConnection()).Watch(ctx); err == nil {
			create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("never")}}
			_ = watch.Send(&pb.WatchRequest{RequestUnion: create}) // Recv reports the error
			_, err = watch.Recv()
		}
		return err
	})

	read := func(ctx context.Context) error { // without the retries of clientv3
		_, err := pb.NewKVClient(r.client.ActiveConnection()).Range(ctx,
			&pb.RangeRequest{Key: []byte("key0"), Serializable: true})
		return err
	}
	stale := func(err error) bool { return status.Convert(err).Message() == fault.ReplicaStale.Text }
	out, in := c.around(r)
	cut := func(what network.Fault) { c.network.Set(what, slices.Concat(out, in)...) }
	cut(network.Fault{Hold: true})
	c.await("rejected reads", func() bool { return stale(read(ctx)) })
	if _, err := watch.Recv(); !stale(err) {
		t.Errorf("the watch ended with %v", err)
	}
	if body, err := io.ReadAll(poll.Body); err != nil || len(body) > 0 {
		t.Errorf("the v2 wait ended with %q, %v", body, err)
	}
	for _, request := range []string{"GET /v2/keys/", "GET /api/v1/services/web", "GET /api/v1/keys"} {
		c.awaitHTTP(r, request, http.StatusServiceUnavailable, fault.ReplicaStale.Text)
	}
	c.awaitHTTP(r, "GET /health?serializable=true", http.StatusServiceUnavailable, "REPLICA STALE")
	c.awaitHTTP(r, "GET /readyz", http.StatusServiceUnavailable, fault.ReplicaStale.Text)
	c.awaitHTTP(r, "GET /livez", http.StatusOK, "ok")
	c.awaitDNS(resolver, dns.RcodeServerFailure)
	c.awaitLog(r, "rejects requests until it has caught up")
	cut(network.Fault{Refuse: true})
	c.awaitHTTP(r, "GET /api/v1/cluster", http.StatusOK, `"id":"replica-isolated"`)
	cut(network.Fault{})
	c.awaitLog(r, "has caught up and serves requests again")
	c.awaitDNS(resolver, dns.RcodeSuccess)

	// While it is away, the cluster enables authentication and compacts its history.
	r.Kill()
	cut(network.Fault{Refuse: true})
	c.put(100, 1000)
	succeeds(t, "compact", func() error { _, err := c.c.Compact(ctx, c.status(voter).Header.Revision); return err })
	c.members = c.members[:1]
	c.enableAuth()
	c.stop(voter) // so that it no longer keeps its log for the replica
	c.start(voter, "new")
	c.startJoining(r, voter, flags...)
	c.awaitHTTP(r, "GET /livez", http.StatusOK, "ok")
	c.await("rejected reads", func() bool {
		err := read(ctx)
		if err == nil {
			t.Fatal("the replica serves a client without a user")
		}
		return stale(err)
	})
	cut(network.Fault{})
	c.awaitLog(r, "received snapshot")
	c.awaitLog(r, servesClients)
	if err := insist(t, func() error { return read(ctx) }); status.Convert(err).Message() != fault.UserEmpty.Text {
		t.Errorf("a read without a user: %v", err)
	}
	succeeds(t, "a login and a read", func() error {
		login, err := r.client.Authenticate(ctx, "root", "password")
		if err != nil {
			return err
		}
		return read(metadata.AppendToOutgoingContext(ctx, "token", login.Token))
	})
}

func TestReplica_ChangesItsRoleOnlyByRejoining(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	c := newCluster(t, 1, clusterFlags)
	voter, r := c.members[0], c.addReplica()
	rejects := func(text string, flags ...string) {
		t.Helper()
		c.startJoining(r, voter, flags...)
		if code := r.ExitCode(t); code == 0 || !strings.Contains(r.Log.String(), text) {
			t.Errorf("a start with %q ended with %d:\n%s", flags, code, r.Log)
		}
	}
	rejoin := func(flags ...string) *pb.Member {
		t.Helper()
		run(t, kvorum, "rejoin", "--data-dir="+r.dir, "--join="+voter.peer)
		c.startJoining(r, voter, flags...)
		c.awaitLog(r, servesClients)
		members := r.list(t)
		i := slices.IndexFunc(members, func(m *pb.Member) bool { return m.Name == r.name })
		if len(members) != 2 || i < 0 {
			t.Fatalf("the members are %v", members)
		}
		c.stop(r)
		return members[i]
	}

	c.stop(r)
	rejects("start the server with --replica")
	rejects("use 'kvorum recover'", "--replica", "--force-new-cluster")
	if m := rejoin("--replica"); !commandpb.IsReplica(m) || !m.IsLearner || m.ID == r.id {
		t.Errorf("after a rejoin with --replica: %v", m)
	}
	if m := rejoin(); commandpb.IsReplica(m) || m.IsLearner {
		t.Errorf("after a rejoin without --replica: %v", m)
	}
	rejects("start the server without --replica", "--replica")
}
