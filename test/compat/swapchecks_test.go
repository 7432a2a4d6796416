//go:build process

package compat

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/authority"
	builds "github.com/kvorum/kvorum/internal/testenv/program"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// The first member finds each problem while etcd has a quorum, and "import --check" finds it too.
func TestSwap_RefusesInTime(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	d := &swapDrill{swapCluster: newSwapCluster(t, builds.Etcd(t, "server"), 3)}
	m := d.members[0]
	d.mountDisk(m)
	d.startWithData()
	refuses := func(text string, flags ...string) {
		t.Helper()
		if out, err := d.check(m, flags...); err == nil || !strings.Contains(out, text) {
			t.Errorf("import --check: %v, want %q in:\n%s", err, text, out)
		}
		d.mustRefuseSwap(m, text, flags...)
	}

	refuses("missing.pem", "--cert-file=missing.pem")
	refuses("--audit-log-file", "--audit-log=all", "--audit-log-file="+m.dir+"/missing/audit.log")
	if out, err := d.check(m, "--peer-trusted-ca-file="+authority.New(t, "other").File()); err == nil {
		t.Errorf("import --check accepts a wrong CA:\n%s", out)
	}
	m.Stop()
	refuses("address already in use", "--listen-client-http-urls="+d.members[1].clients)
	m.Stop()
	d.fillDisk(m)
	refuses("disk may be too small")
	m.Stop()
	d.damage(m)
	d.run(d.etcd, m)
	refuses("differ from those of m")

	d.write(m)
	alarm := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_CORRUPT, MemberID: d.status(m).Header.MemberId}
	_, err := pb.NewMaintenanceClient(d.connect("root", m).ActiveConnection()).Alarm(t.Context(), alarm)
	want(t, err)
	refuses("CORRUPT alarm for member m1")
}

// All members are stopped, and the one with the newest log is damaged. Two copies that differ must wait for the third.
func TestSwap_DamagedDataNeverWins(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	for name, first := range map[string]int{"the third is current": 0, "the third is behind": 2} {
		t.Run(name, func(t *testing.T) {
			d := &swapDrill{swapCluster: newSwapCluster(t, builds.Etcd(t, "server"), 3)}
			d.startWithData()
			intact, damaged := d.members[first], d.members[1]
			d.members[0].Stop()
			d.write(damaged)
			d.write(damaged) // The two newer logs now record that the first write is committed.
			d.members[2].Kill()
			damaged.Kill()
			d.damage(damaged)
			d.start(intact, d.kvorum)
			d.start(damaged, d.kvorum)
			damaged.AwaitOutput(t, "Swap another member")
			d.finishSwap(d.members)
			d.verify(d.members)
		})
	}
}

// hashes returns how often etcd has read its database for a hash, and how long that took in all.
func (c *swapCluster) hashes(m *swapMember) (count int, took time.Duration) {
	r, err := http.Get(m.probes + "/metrics")
	want(c.t, err)
	defer r.Body.Close()
	text, err := io.ReadAll(r.Body)
	want(c.t, err)
	_, rest, _ := strings.Cut(string(text), "\netcd_mvcc_hash_rev_duration_seconds_sum ")
	var seconds float64
	_, err = fmt.Sscanf(rest, "%g\netcd_mvcc_hash_rev_duration_seconds_count %d", &seconds, &count)
	want(c.t, err)
	return count, time.Duration(seconds * float64(time.Second))
}

// The check and the rehearsal each hash a member once. etcd is then compacted at the newest revision of the first
// member, so that the second rehearsal has nothing to compare.
func TestSwap_HashesOnce(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	d := &swapDrill{swapCluster: newSwapCluster(t, builds.Etcd(t, "server"), 3)}
	d.startWithData()
	first, others := d.members[0], d.members[1:]
	mustHaveHashed := func(times int, members ...*swapMember) {
		t.Helper()
		for _, m := range members {
			if got, _ := d.hashes(m); got != times {
				t.Errorf("%s has hashed %d times, want %d", m.name, got, times)
			}
		}
	}
	catchUp := func() {
		for _, m := range d.members {
			want(t, second(d.connect("root", m).Get(t.Context(), "key")))
		}
	}
	catchUp()
	if out, err := d.check(first); err != nil || !strings.Contains(out, "requests to that member wait") {
		t.Errorf("import --check: %v\n%s", err, out)
	}
	mustHaveHashed(1, d.members...)
	first.Stop()
	d.write(others[0])
	d.write(others[1])
	d.run(d.kvorum, first)
	mustHaveHashed(2, others...)

	d.run(d.etcd, first)
	d.write(first)
	want(t, second(d.connect("root", first).Compact(t.Context(), d.revision, clientv3.WithCompactPhysical())))
	first.Stop()
	d.write(others[0])
	d.write(others[1])
	d.run(d.kvorum, first)
	first.AwaitOutput(t, "compacted at the newest revision")
	d.run(d.kvorum, others[0])
	d.verify(d.members[:2])
}

// No hash can confirm the first member, because etcd was compacted at its newest revision. Its database is damaged, which
// it must notice when it adopts a log.
func TestSwap_ComparesAfterACompaction(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	d := &swapDrill{swapCluster: newSwapCluster(t, builds.Etcd(t, "server"), 3)}
	d.startWithData()
	first, next := d.members[0], d.members[1]
	d.write(first)
	want(t, second(d.connect("root", first).Compact(t.Context(), d.revision, clientv3.WithCompactPhysical())))
	first.Stop()
	d.damage(first)
	d.write(next)
	d.write(d.members[2])
	d.run(d.kvorum, first)
	first.AwaitOutput(t, "compacted at the newest revision")
	d.run(d.kvorum, next)
	if log := first.Log.String(); !strings.Contains(log, "differs from the member's database") || !strings.Contains(log, ": keys") {
		t.Errorf("%s has not noticed its damaged keys", first.name)
	}
	d.verify(d.members[:2])
}

// interval is a part of the time that a test takes.
type interval struct{ from, to time.Time }

func (i interval) overlap(other interval) time.Duration {
	return max(0, min(i.to.Sub(i.from), i.to.Sub(other.from), other.to.Sub(i.from), other.to.Sub(other.from)))
}

// checkStalls writes at each member of etcd while "import --check" runs. A put may take a second, plus the time during
// which its own member or the leader hashes.
func (c *swapCluster) checkStalls() {
	t := c.t
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	puts, leader := make([][]interval, len(c.members)), 0
	for i, m := range c.members {
		client, status := c.connect("root", m), c.status(m)
		if status.Leader == status.Header.MemberId {
			leader = i
		}
		running.Go(func() {
			for pause.For(ctx, 10*time.Millisecond) {
				sent := time.Now()
				if _, err := client.Put(t.Context(), m.name, ""); err != nil {
					t.Logf("a put at %s: %v", m.name, err)
				}
				puts[i] = append(puts[i], interval{sent, time.Now()})
			}
		})
	}
	running.Go(func() {
		defer stop()
		if out, err := c.check(c.members[0]); err != nil {
			t.Errorf("import --check: %v\n%s", err, out)
		}
	})
	hashing := make([]interval, len(c.members))
	for more := true; more; {
		more = pause.For(ctx, 200*time.Millisecond)
		for i, m := range c.members {
			if count, took := c.hashes(m); count > 0 && hashing[i].to.IsZero() {
				hashing[i] = interval{time.Now().Add(-took), time.Now()}
			}
		}
	}
	running.Wait()

	for i, m := range c.members {
		var slowest, besideLeader, otherwise time.Duration
		for _, put := range puts[i] {
			took := put.to.Sub(put.from) - put.overlap(hashing[i])
			slowest = max(slowest, put.to.Sub(put.from))
			if overlap := put.overlap(hashing[leader]); i != leader && overlap > 0 {
				besideLeader, took = max(besideLeader, took), took-overlap
			}
			otherwise = max(otherwise, took)
		}
		t.Logf("%s (leader: %t) has hashed for %v. Its slowest put took %v; while the leader hashed, %v; otherwise %v", m.name,
			i == leader, hashing[i].to.Sub(hashing[i].from), slowest, besideLeader, otherwise)
		if otherwise > time.Second {
			t.Errorf("a put at %s has waited for %v while neither it nor the leader hashed", m.name, otherwise)
		}
	}
}

// etcd compacts while the first member is down.
func TestSwap_ComparesAcrossCompactions(t *testing.T) {
	testenv.Campaign(t)
	forEachRelease(t, func(t *testing.T, etcd string) {
		d := &swapDrill{swapCluster: newSwapCluster(t, etcd, 3)}
		d.startWithData()
		m, other := d.members[0], d.members[1]
		compactWithout := func(revision int64) {
			d.write(m)
			d.write(m) // The log now says that the previous write is committed.
			m.Stop()
			d.write(other)
			d.write(other)
			_, err := d.connect("root", other).Compact(t.Context(), cmp.Or(revision, d.revision))
			want(t, err)
			d.write(d.members[2])
		}
		compactWithout(0)
		d.mustRefuseSwap(m, "has caught up")
		d.fill(1) // overwrites keys
		d.write(m)
		compactWithout(d.revision)
		d.run(d.kvorum, m)
		d.finishSwap(d.members)
		d.verify(d.members)
	})
}

// The cluster has grown from its first member, as with kubeadm. That member loses its directory after the takeover, and
// etcd bootstraps an empty store with the same cluster ID there.
func TestSwap_StopsASecondCluster(t *testing.T) {
	testenv.Campaign(t)
	d := &swapDrill{swapCluster: newSwapCluster(t, builds.Etcd(t, "server"), 1, "--strict-reconfig-check=false")}
	d.startWithData()
	first := d.members[0]
	for range 2 {
		m := d.addMember()
		m.flags = []string{d.initialCluster(), "--initial-cluster-state=existing"}
		_, err := d.connect("root", first).MemberAdd(t.Context(), []string{m.peers})
		want(t, err)
		d.run(d.etcd, m)
	}
	d.finishSwap(d.members[1:])
	first.Kill()
	want(t, os.RemoveAll(first.dir))
	d.run(d.etcd, first)
	d.start(first, d.kvorum)
	if first.ExitCode(t) != 1 || !strings.Contains(first.Log.String(), "bootstrapped a second cluster") {
		t.Fatal("the empty member was not stopped")
	}
	if _, err := os.Stat(first.dir + "/STOPPED"); err != nil {
		t.Errorf("an earlier version would start: %v", err)
	}
	d.finishSwap(d.members)
	d.verify(d.members)
}

// The operator gives up the unreadable data of the last member.
func TestSwap_RejoinsWithEtcdData(t *testing.T) {
	testenv.Campaign(t)
	d := &swapDrill{swapCluster: newSwapCluster(t, builds.Etcd(t, "server"), 3)}
	d.startWithData()
	d.finishSwap(d.members[:2])
	last := d.members[2]
	last.Kill()
	want(t, os.Truncate(last.dir+"/member/snap/db", 100))
	d.finishSwap(d.members)
	d.verify(d.members)
}

// A single member keeps the meaning of the v2 API and its self-signed certificate, and tells systemd of its progress.
func TestSwap_V2AndAutoTLS(t *testing.T) {
	testenv.Campaign(t)
	c := newSwapCluster(t, etcd34(t), 1)
	c.flags = []string{"--auto-tls", "--peer-auto-tls", "--enable-v2"}
	m := c.members[0]
	client := http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}}
	call := func(method, path, body string) *http.Response {
		t.Helper()
		request, err := http.NewRequest(method, m.clients+path, strings.NewReader(body))
		want(t, err)
		if method == "DELETE" {
			request.SetBasicAuth("root", "secret")
		}
		r, err := client.Do(request)
		want(t, err)
		r.Body.Close()
		return r
	}
	index := func(r *http.Response) int {
		n, err := strconv.Atoi(r.Header.Get("X-Etcd-Index"))
		want(t, err)
		return n
	}
	c.run(c.etcd, m)
	for range 50 {
		call("PUT", "/v2/keys/old?value=1", "")
	}
	call("PUT", "/v2/auth/users/root", `{"user":"root","password":"secret"}`)
	call("PUT", "/v2/auth/enable", "")
	c.mustRefuseSwap(m, "authentication of the v2 API")
	call("DELETE", "/v2/auth/enable", "")
	before := call("GET", "/v2/keys/old", "")

	m.Stop()
	socket := filepath.Join(t.TempDir(), "notify")
	systemd, err := net.ListenPacket("unixgram", socket)
	want(t, err)
	defer systemd.Close()
	t.Setenv("NOTIFY_SOCKET", socket)
	c.run(c.kvorum, m)
	t.Setenv("NOTIFY_SOCKET", "")
	message := make([]byte, 100)
	if n, _, _ := systemd.ReadFrom(message); !bytes.HasPrefix(message, []byte("EXTEND_TIMEOUT_USEC=")) {
		t.Errorf("systemd receives %q first", message[:n])
	}
	after := call("GET", "/v2/keys/old", "")
	if after.StatusCode != http.StatusOK || index(after) < index(before) {
		t.Errorf("got %s at index %d, after %d in etcd", after.Status, index(after), index(before))
	}
	if !after.TLS.PeerCertificates[0].Equal(before.TLS.PeerCertificates[0]) {
		t.Error("the certificate has changed")
	}

	m.Stop()
	_, err = c.command("rollback-to-etcd", m.dir, "--discard-changes")
	want(t, err)
	c.flags = c.flags[:2]
	c.run(c.kvorum, m)
	if r := call("GET", "/v2/keys/old", ""); r.StatusCode != http.StatusNotFound {
		t.Errorf("a key of the disabled store is back: %s", r.Status)
	}
}

// Patroni keeps its primary. From version 4.0.6 on it rejects a term below one that it has seen, so the test does too.
func TestSwap_UnderPatroni(t *testing.T) {
	testenv.Campaign(t)
	nodes := newDatabases(t, "")
	c := newSwapCluster(t, builds.Etcd(t, "server"), 3)
	c.run(c.etcd, c.members...)
	var hosts []string
	for _, m := range slices.Concat(c.members, c.members) { // raises the term
		c.run(c.etcd, m)
		hosts = append(hosts, strings.TrimPrefix(m.clients, "https://"))
	}
	public, err := os.MkdirTemp("", "patroni-tls-")
	want(t, errors.Join(err, os.Chmod(public, 0o755)))
	t.Cleanup(func() { os.RemoveAll(public) })
	pair := c.ca.Issue("")
	for name, content := range map[string][]byte{"ca": c.ca.PEM, "cert": pair.Cert, "key": pair.Key} {
		want(t, errors.Join(os.WriteFile(public+"/"+name, content, 0o644), os.Chmod(public+"/"+name, 0o644)))
	}
	nodes.store = fmt.Sprintf("etcd3: {hosts: %q, protocol: https, cacert: %s/ca, cert: %[2]s/cert, key: %[2]s/key}",
		strings.Join(hosts[:3], ","), public)
	primary, standby := nodes.elect(nodes.start("p1"), nodes.start("p2"))
	const uptime = "select pg_postmaster_start_time(), pg_is_in_recovery()"
	started, root := nodes.sql(primary, uptime), c.connect("root")
	leader, err := root.Get(t.Context(), "/service/kept/leader")
	want(t, err)

	ctx, stop := context.WithCancel(t.Context())
	var observer sync.WaitGroup
	defer observer.Wait()
	defer stop()
	observer.Go(func() {
		for term := leader.Header.RaftTerm; pause.For(ctx, 10*time.Millisecond); {
			if r, err := root.Get(ctx, "/service/kept/leader"); err == nil {
				if r.Header.RaftTerm < term || r.Count != 1 || r.Kvs[0].CreateRevision != leader.Kvs[0].CreateRevision {
					t.Errorf("after term %d and %v, a member responds with %v", term, leader.Kvs, r)
					return
				}
				term = r.Header.RaftTerm
			}
		}
	})
	for _, m := range c.members {
		c.run(c.kvorum, m)
	}
	timer, err := root.Grant(ctx, 25) // longer than Patroni's TTL
	want(t, err)
	wait.For(t, "the TTL to pass", func() bool {
		r, err := root.TimeToLive(ctx, timer.ID)
		return err == nil && r.TTL < 0
	})
	if now, _ := nodes.elect(primary, standby); now != primary || nodes.sql(primary, uptime) != started {
		t.Error("the primary was demoted")
	}
}
