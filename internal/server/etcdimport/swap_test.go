package etcdimport_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/server"
	"github.com/kvorum/kvorum/internal/server/bootstrap"
	"github.com/kvorum/kvorum/internal/server/etcdimport"
	"github.com/kvorum/kvorum/internal/server/restore"
	"github.com/kvorum/kvorum/internal/system/datadir"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/port"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

const storedClusterID = 0xf0af2120ae1dba05

// storedCluster runs servers on the directories of etcdimport.UnpackCluster. Their recorded peer addresses lead to
// free ports.
type storedCluster struct {
	t      *testing.T
	dir    string
	routes sync.Map // recorded address to real address
}

type storedMember struct {
	dir, clients, probes string
	ready                chan struct{}
	ended                chan error
	stop                 func()
}

func recordedAddress(number int) string { return fmt.Sprint("127.0.0.1:2712", number) }

func (c *storedCluster) dial(ctx context.Context, network, address string) (net.Conn, error) {
	if real, ok := c.routes.Load(address); ok {
		return new(net.Dialer).DialContext(ctx, network, real.(string))
	}
	return nil, errors.New("nothing runs at " + address)
}

func (c *storedCluster) start(number int) *storedMember {
	name, peers := fmt.Sprint("m", number), port.Free(c.t)
	m := &storedMember{
		dir: filepath.Join(c.dir, name), clients: "http://" + port.Free(c.t), probes: "http://" + port.Free(c.t),
		ready: make(chan struct{}), ended: make(chan error, 1),
	}
	c.routes.Store(recordedAddress(number), peers)
	settings, _, err := config.Parse([]string{
		"--name=" + name, "--data-dir=" + m.dir, "--listen-client-urls=" + m.clients, "--advertise-client-urls=" + m.clients,
		"--listen-peer-urls=http://" + peers, "--initial-advertise-peer-urls=http://" + recordedAddress(number),
		"--listen-metrics-urls=" + m.probes,
		"--initial-cluster=m1=http://127.0.0.1:27121,m2=http://127.0.0.1:27122,m3=http://127.0.0.1:27123",
	}, nil, "etcd")
	if err != nil {
		c.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		m.ended <- server.Run(ctx, server.Options{Settings: settings, DialPeer: c.dial, Ready: func() { close(m.ready) }})
	})
	m.stop = func() {
		cancel()
		running.Wait()
	}
	c.t.Cleanup(m.stop)
	return m
}

// fakeEtcd answers as the etcd members 2 and 3 do on their peer ports, and with "etcd" on their client port.
func (c *storedCluster) fakeEtcd() (stop func()) {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/members/hashkv" { // as before etcd 3.4.4; test/compat compares with real ones
			http.NotFound(w, r)
			return
		}
		if r.URL.Path != "/members" {
			fmt.Fprint(w, "etcd")
			return
		}
		own := r.Context().Value(http.LocalAddrContextKey)
		w.Header().Set("X-Etcd-Cluster-ID", fmt.Sprintf("%x", uint64(storedClusterID)))
		fmt.Fprintf(w, `[{"id":6313879474639190347,"peerURLs":["http://127.0.0.1:27121"]},
			{"id":2,"peerURLs":["http://127.0.0.1:27122"],"clientURLs":["http://%s"]},
			{"id":3,"peerURLs":["http://127.0.0.1:27123"],"clientURLs":["http://%[1]s"]}]`, own)
	}))
	c.routes.Store(recordedAddress(2), s.Listener.Addr().String())
	c.routes.Store(recordedAddress(3), s.Listener.Addr().String())
	c.t.Cleanup(s.Close)
	return s.Close
}

func (c *storedCluster) awaitBody(url string, code int, text string) {
	c.t.Helper()
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	wait.For(c.t, url+" to return "+text, func() bool {
		r, err := client.Get(url)
		if err != nil {
			return false
		}
		defer r.Body.Close()
		body, _ := io.ReadAll(r.Body)
		return r.StatusCode == code && strings.Contains(string(body), text)
	})
}

// mustServeLastWrite checks that a member has everything that etcd had.
func (c *storedCluster) mustServeLastWrite(m *storedMember, id uint64) {
	c.t.Helper()
	c.awaitBody(m.probes+"/readyz", http.StatusOK, "ok")
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{m.clients}, Logger: zap.NewNop()})
	if err != nil {
		c.t.Fatal(err)
	}
	defer client.Close()
	var r *clientv3.GetResponse
	wait.For(c.t, "a read", func() bool {
		r, err = client.Get(c.t.Context(), "key")
		return err == nil
	})
	if len(r.Kvs) != 1 || string(r.Kvs[0].Value) != "last" || r.Header.Revision != 10 ||
		r.Header.ClusterId != storedClusterID || r.Header.MemberId != id {
		c.t.Errorf("member %x returns %v", id, r)
	}
}

// mustAnswerEtcd requests the Raft messages of the second member, as an etcd member does.
func (c *storedCluster) mustAnswerEtcd(cluster, member uint64, code int) {
	c.t.Helper()
	request, err := http.NewRequest(http.MethodGet, fmt.Sprintf("http://%s/raft/stream/message/%x", recordedAddress(2), member), nil)
	if err != nil {
		c.t.Fatal(err)
	}
	request.Header.Set("X-Etcd-Cluster-ID", fmt.Sprintf("%x", cluster))
	request.Header.Set("X-Server-From", fmt.Sprintf("%x", member))
	r, err := (&http.Transport{DialContext: c.dial, DisableKeepAlives: true}).RoundTrip(request)
	if err != nil {
		c.t.Fatal(err)
	}
	r.Body.Close()
	if r.StatusCode != code {
		c.t.Errorf("member %x of cluster %x gets %s, want %d", member, cluster, r.Status, code)
	}
}

func TestSwap(t *testing.T) {
	testenv.Parallel(t)
	c := &storedCluster{t: t, dir: etcdimport.UnpackCluster(t)}
	stopEtcd := c.fakeEtcd()

	// The first member forwards, and leaves its files to etcd.
	m1 := c.start(1)
	c.awaitBody(m1.probes+"/readyz", http.StatusOK, "forwarding")
	c.awaitBody(m1.clients+"/version", http.StatusOK, "etcd")
	peers, _ := c.routes.Load(recordedAddress(1))
	c.awaitBody(fmt.Sprint("http://", peers, "/members"), http.StatusServiceUnavailable, "is replacing etcd")
	<-m1.ready
	stopEtcd()
	c.awaitBody(m1.probes+"/readyz", http.StatusServiceUnavailable, "waiting")
	c.awaitBody(m1.probes+"/livez", http.StatusOK, "waiting")
	if fences, _ := filepath.Glob(m1.dir + "/member/wal/ffff*"); len(fences) > 0 || !datadir.HasEtcdData(m1.dir) {
		t.Fatal("etcd cannot start on the first member")
	}

	// It takes over with the longer log of the second member. The third joins.
	m2 := c.start(2)
	c.mustServeLastWrite(m1, 0x579f67ee087fb94b)
	c.mustServeLastWrite(m2, 0x931318539a8e95a)
	c.awaitBody(m1.clients+"/api/v1/cluster", http.StatusOK, "member-not-swapped")
	c.mustAnswerEtcd(storedClusterID, 0x77769c382927b516, http.StatusGone)
	c.mustAnswerEtcd(storedClusterID+1, 0x77769c382927b516, http.StatusNotFound)
	c.mustAnswerEtcd(storedClusterID, 7, http.StatusNotFound)
	m3 := c.start(3)
	c.mustServeLastWrite(m3, 0x77769c382927b516)

	// A member that has run cannot return with the files of etcd: it would have forgotten its votes.
	<-m3.ready
	m1.stop()
	kept := filepath.Join(c.dir, "kept")
	if err := errors.Join(os.Rename(datadir.SetAside(m1.dir)[0], kept), os.RemoveAll(m1.dir), os.Rename(kept, m1.dir)); err != nil {
		t.Fatal(err)
	}
	if err := <-c.start(1).ended; err == nil || !strings.Contains(err.Error(), "kvorum rejoin") {
		t.Errorf("got %v", err)
	}
}

func TestSwap_ContinuesAStoredTakeover(t *testing.T) {
	testenv.Parallel(t)
	for commit, hasPosition := range map[string]bool{
		"f27ee17": false, // fences, a vote, and committed files that are not in place yet
		"a5f5363": true,  // a candidacy with its staged files, whose history has etcd's position as its parent
		"659834e": true,  // m2 has taken over, and m1 waits for its data
	} {
		t.Run(commit, func(t *testing.T) {
			c := &storedCluster{t: t, dir: etcdimport.UnpackTakeover(t, commit)}
			m1, m2 := c.start(1), c.start(2)
			c.mustServeLastWrite(m1, 0x579f67ee087fb94b)
			c.mustServeLastWrite(m2, 0x931318539a8e95a)
			c.mustServeLastWrite(c.start(3), 0x77769c382927b516)
			m2.stop()
			kept := etcdimport.Options{From: datadir.SetAside(m2.dir)[0], Progress: func(string, int64, int64) {}}
			log := etcdimport.Examine(t.Context(), kept)
			position, _ := restore.Examine([]string{m2.dir})[0].History.Etcd()
			if matches := position.Term == log.Term && position.Index == log.Index; matches != hasPosition {
				t.Errorf("the history continues %+v, and etcd's log ends at entry %d of term %d", position, log.Index, log.Term)
			}
		})
	}
}

// Besides its members, the sample of version 0.6.0 has the directories "stopped", of a member that has stopped itself,
// and "rollback", of an interrupted rollback-to-etcd.
func TestSwap_ReadsTheFilesOfVersion060(t *testing.T) {
	dir := etcdimport.UnpackTakeover(t, "659834e")
	start := func(name string) error {
		s, _, err := config.Parse([]string{"--data-dir=" + filepath.Join(dir, name)}, nil, "etcd")
		if err == nil {
			_, err = bootstrap.Inspect(s, slog.New(slog.DiscardHandler))
		}
		return err
	}
	if id, err := bootstrap.ReadIdentity(dir + "/m1"); err != nil || !id.Converted || id.Source != "http://"+recordedAddress(2) {
		t.Errorf("the waiting member has the identity %+v, %v", id, err)
	}

	if err := start("stopped"); err == nil || !strings.Contains(err.Error(), "found at an earlier start") {
		t.Errorf("the stopped member gets %v", err)
	}
	for _, name := range []string{"LOCK", "STOPPED"} {
		if !datadir.IsLink(dir+"/stopped", name) || datadir.HasOwn(dir+"/stopped", name) {
			t.Errorf("%s is not recognized as a link", name)
		}
	}

	if err := start("rollback"); err == nil || !strings.Contains(err.Error(), "rollback to etcd was interrupted") {
		t.Errorf("the interrupted member gets %v", err)
	}
	for _, name := range []string{"rollback", "stopped"} {
		from := filepath.Join(dir, name)
		aside, err := bootstrap.RollBack(from, "", func(string) error { return nil })
		if err != nil {
			t.Fatal(err)
		}
		top, _ := os.ReadDir(from)
		if r := restore.Examine([]string{aside})[0]; r.Err != nil || r.Cluster != storedClusterID || len(top) != 1 {
			t.Errorf("%s: the rollback has left %v, and has set aside cluster %x: %v", name, top, r.Cluster, r.Err)
		}
		if _, err := etcdimport.Check(t.Context(), etcdimport.Options{From: from, Progress: func(string, int64, int64) {}}); err != nil {
			t.Errorf("%s: the files of etcd are not back: %v", name, err)
		}
	}
}
