//go:build process

package compat

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/google/go-cmp/cmp"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/process"
	builds "github.com/kvorum/kvorum/internal/testenv/program"
)

var etcdsFlag = flag.String("etcds", "", "further servers for TestImport and TestSwap, separated by colons")

// TestImport kills a real etcd while clients write to it, and imports its data
// directory. The result must be what the same etcd has after its own restart.
func TestImport(t *testing.T) { forEachRelease(t, testImport) }

func etcd37(t *testing.T) string { return buildEtcd(t, "server") }

// buildEtcd builds one of etcd's programs, of the version in test/bench/etcd.
func buildEtcd(t *testing.T, name string) string {
	t.Helper()
	testenv.Campaign(t)
	return builds.Etcd(t, name)
}

func testImport(t *testing.T, binary string) {
	seed := testenv.Seed(t)
	// Snapshots make etcd remove parts of its log.
	etcd := process.Start(t, process.Options{Binary: binary, Flags: []string{"--snapshot-count=300", "--bcrypt-cost=4"}})
	churn(t, etcd, seed)
	imported := importData(t, etcd)
	etcd.Run(t)
	want := contentsOf(t, etcd)
	if rewriting() {
		short := want // the hash covers the rest
		short.Keys, short.Events = nil, nil
		record(t, etcd, short)
	}
	got := contentsOf(t, process.Start(t, process.Options{DataDir: imported}))
	sameContents(t, "-etcd +imported", want, got)
}

// The keys of the v2 API are in no database.
func TestImport_V2(t *testing.T) {
	if rewriting() {
		t.Skip("records nothing")
	}
	seed := testenv.Seed(t)
	etcd := process.Start(t, process.Options{Binary: etcd34(t), Flags: []string{"--enable-v2", "--snapshot-count=300"}})
	requests := &v2Script{server: etcd}
	requests.awaitVersion(t)
	requests.base = requests.index(t)
	r := v2Generator{rand.New(rand.NewPCG(seed, 0))}
	for range 1000 {
		if line := r.request(requests.index(t) - requests.base); !strings.HasPrefix(line, "GET") {
			requests.request(t, line, true)
		}
	}
	etcd.Kill()
	requests.hangUp()

	imported := importData(t, etcd)
	etcd.Run(t)
	if diff := cmp.Diff(v2Tree(t, etcd), v2Tree(t, process.Start(t, process.Options{DataDir: imported}))); diff != "" {
		t.Errorf("-etcd +imported:\n%s", diff)
	}
}

// v2Tree returns all nodes of the v2 API, without indexes and the time that is left.
func v2Tree(t *testing.T, s *process.Server) any {
	t.Helper()
	r, err := http.Get(s.ClientURL() + "/v2/keys/?recursive=true&sorted=true")
	want(t, err)
	defer r.Body.Close()
	var response any
	want(t, json.NewDecoder(r.Body).Decode(&response))
	var clean func(any)
	clean = func(x any) {
		switch x := x.(type) {
		case map[string]any:
			delete(x, "createdIndex")
			delete(x, "modifiedIndex")
			delete(x, "ttl")
			for _, below := range x {
				clean(below)
			}
		case []any:
			for _, below := range x {
				clean(below)
			}
		}
	}
	clean(response)
	return response
}

// importData imports the data of a server that was killed, and keeps a copy of them.
func importData(t *testing.T, etcd *process.Server) (dir string) {
	t.Helper()
	if out, err := exec.Command("cp", "-r", "--sparse=always", etcd.DataDir, etcd.DataDir+".copy").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	dir = filepath.Join(t.TempDir(), "imported")
	out, err := exec.Command(process.Binary(t), "import", etcd.DataDir, "--data-dir", dir).CombinedOutput()
	if err != nil {
		t.Fatalf("import: %v\n%s", err, out)
	}
	t.Logf("%s", out)
	if out, err := exec.Command("diff", "-r", etcd.DataDir, etcd.DataDir+".copy").CombinedOutput(); err != nil {
		t.Errorf("the import has changed the original: %s", out)
	}
	return dir
}

// churnWrites returns how many changes succeed before the server is killed.
func churnWrites() int64 {
	if rewriting() {
		return 300
	}
	return 1500
}

// churn changes keys, leases, users and roles at random, and kills the server meanwhile.
func churn(t *testing.T, s *process.Server, seed uint64) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	root := connectAs(t, s, "root")
	for _, err := range []error{
		second(root.UserAdd(ctx, "root", "root")),
		second(root.UserGrantRole(ctx, "root", "root")),
		second(root.UserAdd(ctx, "user", "user")),
		second(root.RoleAdd(ctx, "some")),
		second(root.RoleGrantPermission(ctx, "some", "k", "k5", clientv3.PermissionType(clientv3.PermReadWrite))),
		second(root.UserGrantRole(ctx, "user", "some")),
	} {
		want(t, ignoreRole(err))
	}

	status, err := root.Status(ctx, s.ClientURL())
	want(t, err)

	var written atomic.Int64
	enough := make(chan struct{})
	var group sync.WaitGroup
	for i, client := range []*clientv3.Client{root, root, connectAs(t, s, "user"), connectAs(t, s, "user")} {
		c := &churner{Client: client, Rand: rand.New(rand.NewPCG(seed, uint64(i))), name: fmt.Sprint(i)}
		c.plainTxns = client != root && hasUncertainRules(status.Version)
		group.Go(func() {
			for ctx.Err() == nil {
				if c.change(ctx) == nil && written.Add(1) == churnWrites() {
					close(enough)
				}
			}
		})
	}
	select {
	case <-enough:
	case <-deadline(t).Done():
		t.Errorf("only %d changes succeeded", written.Load())
	}
	s.Kill()
	cancel()
	group.Wait()
}

func second[T any](_ T, err error) error { return err }

// ignoreRole ignores that the role root need not exist to be granted.
func ignoreRole(err error) error {
	if err != nil && strings.Contains(err.Error(), "role name not found") {
		return nil
	}
	return err
}

func connectAs(t *testing.T, s *process.Server, user string) *clientv3.Client {
	t.Helper()
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{s.ClientURL()}, DialTimeout: callTime, Logger: zap.NewNop(), Username: user, Password: user})
	want(t, err)
	t.Cleanup(func() { c.Close() })
	return c
}

// churner makes random changes with one client.
type churner struct {
	*clientv3.Client
	*rand.Rand
	name   string
	leases []clientv3.LeaseID

	plainTxns bool // transactions are not nested, and attach no leases
}

func (c *churner) key() string { return fmt.Sprint("k", c.IntN(60)) }

func (c *churner) lease() clientv3.LeaseID {
	if len(c.leases) == 0 || c.IntN(4) > 0 {
		return clientv3.LeaseID(c.IntN(50) / 49) // none, or rarely one that does not exist
	}
	return c.leases[c.IntN(len(c.leases))]
}

func (c *churner) put() clientv3.Op {
	switch c.IntN(12) {
	case 0:
		return clientv3.OpPut(c.key(), "", clientv3.WithIgnoreValue(), clientv3.WithLease(c.lease()))
	case 1:
		return clientv3.OpPut(c.key(), "kept lease", clientv3.WithIgnoreLease())
	}
	return clientv3.OpPut(c.key(), strings.Repeat("v", c.IntN(200)), clientv3.WithLease(c.lease()))
}

func (c *churner) delete() clientv3.Op {
	if c.IntN(3) > 0 {
		return clientv3.OpDelete(c.key())
	}
	from := c.IntN(60)
	return clientv3.OpDelete(fmt.Sprint("k", from), clientv3.WithRange(fmt.Sprint("k", from+c.IntN(4))))
}

func (c *churner) txn(depth int) clientv3.Op {
	compare := []clientv3.Cmp{clientv3.Compare(clientv3.Version(c.key()), []string{"=", ">"}[c.IntN(2)], 0)}
	branch := func() (ops []clientv3.Op) {
		for range c.IntN(4) {
			switch c.IntN(4) {
			case 0:
				ops = append(ops, c.delete())
			case 1:
				ops = append(ops, clientv3.OpGet("k", clientv3.WithRange("k5")))
			default:
				if c.plainTxns {
					ops = append(ops, clientv3.OpPut(c.key(), "plain"))
				} else {
					ops = append(ops, c.put())
				}
			}
		}
		if depth > 0 && !c.plainTxns {
			ops = append(ops, c.txn(depth-1))
		}
		return ops
	}
	return clientv3.OpTxn(compare, branch(), branch())
}

func (c *churner) change(ctx context.Context) error {
	switch c.IntN(40) {
	case 0, 1:
		l, err := c.Grant(ctx, int64(600+c.IntN(1000)))
		if err == nil {
			c.leases = append(c.leases, l.ID)
		}
		return err
	case 2:
		if len(c.leases) == 0 {
			return nil
		}
		return second(c.Revoke(ctx, c.leases[c.IntN(len(c.leases))]))
	case 3:
		r, err := c.Get(ctx, "k")
		if err == nil && r.Header.Revision > 70 {
			return second(c.Compact(ctx, r.Header.Revision-int64(c.IntN(60))))
		}
		return err
	case 4:
		return second(c.UserAdd(ctx, fmt.Sprint("u", c.name, c.IntN(3)), "password"))
	case 5:
		return second(c.UserDelete(ctx, fmt.Sprint("u", c.name, c.IntN(3))))
	case 6:
		if c.IntN(2) == 0 {
			return second(c.AuthDisable(ctx))
		}
		return second(c.AuthEnable(ctx))
	case 7, 8, 9, 10, 11, 12:
		return second(c.Do(ctx, c.txn(c.IntN(3))))
	case 13, 14, 15, 16:
		return second(c.Do(ctx, c.delete()))
	}
	return second(c.Do(ctx, c.put()))
}

func sameContents(t *testing.T, what string, a, b contents) {
	t.Helper()
	if a.AuthRevision == 0 || b.AuthRevision == 0 { // of etcd 3.4, which does not tell
		a.AuthRevision, a.AuthEnabled = b.AuthRevision, b.AuthEnabled
	}
	if diff := cmp.Diff(a, b); diff != "" {
		t.Errorf("%s:\n%s", what, diff)
	}
}

// contents is what clients can see of a server.
type contents struct {
	Revision, Compacted int64
	Keys, Events        []string
	Leases, Users       []string
	AuthEnabled         bool
	AuthRevision        uint64
	Hash                uint32
}

func contentsOf(t *testing.T, s *process.Server) (all contents) {
	ctx := deadline(t)
	c := connectAs(t, s, "root")
	keys, err := c.Get(ctx, "\x00", clientv3.WithFromKey())
	want(t, err)
	all.Revision = keys.Header.Revision
	for _, kv := range keys.Kvs {
		all.Keys = append(all.Keys, kv.String())
	}

	// The response to a watch from a compacted revision contains the oldest one.
	w := <-c.Watch(ctx, "\x00", clientv3.WithFromKey(), clientv3.WithRev(1))
	all.Compacted = w.CompactRevision
	for w := range c.Watch(ctx, "\x00", clientv3.WithFromKey(), clientv3.WithRev(max(1, all.Compacted))) {
		want(t, w.Err())
		for _, e := range w.Events {
			all.Events = append(all.Events, e.Type.String()+" "+e.Kv.String())
		}
		if w.Events[len(w.Events)-1].Kv.ModRevision == all.Revision {
			break
		}
	}

	leases, err := c.Leases(ctx)
	want(t, err)
	for _, l := range leases.Leases {
		ttl, err := c.TimeToLive(ctx, l.ID, clientv3.WithAttachedKeys())
		want(t, err)
		slices.SortFunc(ttl.Keys, func(a, b []byte) int { return strings.Compare(string(a), string(b)) })
		all.Leases = append(all.Leases, fmt.Sprintf("%x of %d s: %s", l.ID, ttl.GrantedTTL, ttl.Keys))
	}
	slices.Sort(all.Leases)

	users, err := c.UserList(ctx)
	want(t, err)
	for _, name := range users.Users {
		u, err := c.UserGet(ctx, name)
		want(t, err)
		all.Users = append(all.Users, fmt.Sprint(name, u.Roles))
	}
	hash, err := pb.NewMaintenanceClient(c.ActiveConnection()).HashKV(ctx, &pb.HashKVRequest{})
	want(t, err)
	all.Hash = hash.Hash

	status, err := pb.NewAuthClient(c.ActiveConnection()).AuthStatus(ctx, &pb.AuthStatusRequest{})
	if err == nil { // since etcd 3.5
		all.AuthEnabled, all.AuthRevision = status.Enabled, status.AuthRevision
	}
	return all
}
