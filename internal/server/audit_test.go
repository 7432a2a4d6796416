package server

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"google.golang.org/grpc/health/grpc_health_v1"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/protocol/electionpb"
	"github.com/kvorum/kvorum/internal/protocol/followpb"
	"github.com/kvorum/kvorum/internal/protocol/lockpb"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/authority"
	"github.com/kvorum/kvorum/internal/testenv/port"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// secret is part of all values and passwords of the tests for the audit log.
const secret = "7h3-53cr37"

var varying = regexp.MustCompile(`"time":"[0-9TZ:.-]{27}",|,"ms":[0-9]+\.[0-9]{3}|(127\.0\.0\.1):[0-9]+`)

// auditLines returns the records of a file without their times and ports.
func auditLines(t *testing.T, path string) []string {
	t.Helper()
	text, err := os.ReadFile(path)
	must(t, err)
	if bytes.Contains(text, []byte(secret)) {
		t.Errorf("the audit log contains a value or a password:\n%s", text)
	}
	return strings.Split(varying.ReplaceAllString(string(text), "$1"), "\n")
}

// exchange sends an HTTP request and returns the response.
func exchange(t *testing.T, method, url, body, authorization string) string {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(body))
	must(t, err)
	if strings.HasPrefix(body, "{") {
		r.Header.Set("Content-Type", "application/json")
	} else if body != "" {
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
	if user, ok := strings.CutPrefix(authorization, "user "); ok {
		r.SetBasicAuth(user, secret)
	} else if authorization != "" {
		r.Header.Set("Authorization", authorization)
	}
	response, err := http.DefaultClient.Do(r)
	must(t, err)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	must(t, err)
	return string(text)
}

// Each API leaves a record with the user, the address and the keys.
func TestAudit(t *testing.T) {
	testenv.Parallel(t)
	path := filepath.Join(t.TempDir(), "requests.log")
	var want []string
	t.Run("requests", func(t *testing.T) { want = auditedRequests(t, path) })
	// The server has stopped, and the file is complete.
	got := auditLines(t, path)
	for _, line := range want {
		if !slices.Contains(got, line) {
			t.Errorf("missing: %s", line)
		}
	}
	if t.Failed() {
		t.Logf("the audit log:\n%s", strings.Join(got, "\n"))
	}
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("mode %v, %v", info.Mode(), err)
	}
}

// auditedRequests sends requests of all kinds and returns their records.
func auditedRequests(t *testing.T, path string) (want []string) {
	address := startServer(t, "http", "--audit-log=all", "--audit-log-file="+path)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	expect := func(who, call, rest string) {
		want = append(want, fmt.Sprintf(`{%s"from":"127.0.0.1","call":"%s",%s}`, who, call, rest))
	}
	const (
		anonymous = ``
		root      = `"user":"root","by":"token",`
		alice     = `"user":"alice","by":"token",`
		ok        = `"result":"OK"`
		denied    = `"result":"PermissionDenied","error":"etcdserver: permission denied"`
	)

	c, err := login(t, address, "", "")
	must(t, err)
	for _, user := range []string{"root", "alice"} {
		_, err = c.UserAdd(ctx, user, secret)
		must(t, err)
		expect(anonymous, "/etcdserverpb.Auth/UserAdd", `"request":{"name":"`+user+`"},`+ok)
	}
	_, err = c.UserGrantRole(ctx, "root", "root")
	must(t, err)
	expect(anonymous, "/etcdserverpb.Auth/UserGrantRole", `"request":{"user":"root","role":"root"},`+ok)
	_, err = c.RoleAdd(ctx, "app")
	must(t, err)
	_, err = c.RoleGrantPermission(ctx, "app", "/a/", "/a0", clientv3.PermissionType(clientv3.PermReadWrite))
	must(t, err)
	expect(anonymous, "/etcdserverpb.Auth/RoleGrantPermission", `"request":{"name":"app","perm":{"permType":"READWRITE","key":"/a/","range_end":"/a0"}},`+ok)
	_, err = c.UserGrantRole(ctx, "alice", "app")
	must(t, err)
	_, err = c.AuthEnable(ctx)
	must(t, err)
	expect(anonymous, "/etcdserverpb.Auth/AuthEnable", ok)

	if _, err := login(t, address, "alice", "wrong"+secret); err == nil {
		t.Error("alice logs in with a wrong password")
	}
	expect(`"user":"alice","by":"password",`, "/etcdserverpb.Auth/Authenticate", `"result":"InvalidArgument","error":"etcdserver: authentication failed, invalid user ID or password"`)
	a, err := login(t, address, "alice", secret)
	must(t, err)
	expect(`"user":"alice","by":"password",`, "/etcdserverpb.Auth/Authenticate", ok)
	r, err := login(t, address, "root", secret)
	must(t, err)

	// KV
	_, err = a.Put(ctx, "/a/\x00\\", secret)
	must(t, err)
	expect(alice, "/etcdserverpb.KV/Put", `"key":"/a/\\x00\\\\",`+ok)
	_, err = a.Put(ctx, "/b", secret)
	wantError(t, "a put", err, "permission denied")
	expect(alice, "/etcdserverpb.KV/Put", `"key":"/b",`+denied)
	_, err = a.Get(ctx, "/a/1")
	must(t, err)
	expect(alice, "/etcdserverpb.KV/Range", `"key":"/a/1",`+ok)
	_, err = a.Get(ctx, "/a/", clientv3.WithPrefix(), clientv3.WithSerializable())
	must(t, err)
	expect(alice, "/etcdserverpb.KV/Range", `"key":"/a/","end":"/a0",`+ok)
	_, err = c.Get(ctx, "/a/1")
	wantError(t, "a get without a user", err, "user name is empty")
	expect(anonymous, "/etcdserverpb.KV/Range", `"key":"/a/1","result":"InvalidArgument","error":"etcdserver: user name is empty"`)
	_, err = a.Delete(ctx, "/a/x", clientv3.WithPrefix())
	must(t, err)
	expect(alice, "/etcdserverpb.KV/DeleteRange", `"key":"/a/x","end":"/a/y",`+ok)
	_, err = a.Txn(ctx).If(clientv3.Compare(clientv3.Value("/a/c"), "=", secret)).
		Then(clientv3.OpPut("/a/then", secret)).
		Else(clientv3.OpPut("/a/else", secret), clientv3.OpTxn(nil, []clientv3.Op{clientv3.OpDelete("/a/in")}, nil)).Commit()
	must(t, err)
	expect(alice, "/etcdserverpb.KV/Txn", `"operations":[{"op":"put","key":"/a/else"},{"op":"delete","key":"/a/in"}],`+ok)
	_, err = a.Txn(ctx).If(clientv3.Compare(clientv3.Value("/a/c"), "=", secret)).Then(clientv3.OpPut("/b", secret)).Commit()
	wantError(t, "a transaction", err, "permission denied")
	expect(alice, "/etcdserverpb.KV/Txn", `"operations":[{"op":"compare","key":"/a/c"},{"op":"put","key":"/b"}],`+denied)

	// Streams
	<-a.Watch(ctx, "/a/w", clientv3.WithCreatedNotify())
	expect(alice, "/etcdserverpb.Watch/Watch", `"key":"/a/w",`+ok)
	<-a.Watch(ctx, "/b", clientv3.WithCreatedNotify())
	expect(alice, "/etcdserverpb.Watch/Watch", `"key":"/b",`+denied)
	pieces, err := pb.NewKVClient(a.ActiveConnection()).RangeStream(ctx, &pb.RangeRequest{Key: []byte("/a/"), RangeEnd: []byte("/a0")})
	for err == nil {
		_, err = pieces.Recv()
	}
	if err != io.EOF {
		t.Error(err)
	}
	expect(alice, "/etcdserverpb.KV/RangeStream", `"key":"/a/","end":"/a0",`+ok)

	// Leases, locks, elections
	lease, err := a.Grant(ctx, 60)
	must(t, err)
	id := fmt.Sprintf(`"lease":"%x",`, uint64(lease.ID))
	expect(alice, "/etcdserverpb.Lease/LeaseGrant", id+ok)
	// Not KeepAliveOnce: it ends the call and cancels it at once, and the record contains what the server sees first.
	renewals, err := pb.NewLeaseClient(a.ActiveConnection()).LeaseKeepAlive(ctx)
	must(t, err)
	must(t, renewals.Send(&pb.LeaseKeepAliveRequest{ID: int64(lease.ID)}))
	_, err = renewals.Recv()
	must(t, err)
	must(t, renewals.CloseSend())
	if _, err = renewals.Recv(); err != io.EOF {
		t.Errorf("the renewals end with %v", err)
	}
	expect(alice, "/etcdserverpb.Lease/LeaseKeepAlive", id+ok)
	locked, err := lockpb.NewLockClient(a.ActiveConnection()).Lock(ctx, &lockpb.LockRequest{Name: []byte("/a/lock"), Lease: int64(lease.ID)})
	must(t, err)
	expect(alice, "/v3lockpb.Lock/Lock", `"key":"/a/lock",`+id+ok)
	_, err = lockpb.NewLockClient(a.ActiveConnection()).Unlock(ctx, &lockpb.UnlockRequest{Key: locked.Key})
	must(t, err)
	expect(alice, "/v3lockpb.Lock/Unlock", fmt.Sprintf(`"key":"%s",`, locked.Key)+ok)
	_, err = electionpb.NewElectionClient(a.ActiveConnection()).Campaign(ctx, &electionpb.CampaignRequest{Name: []byte("/a/e"), Lease: int64(lease.ID), Value: []byte(secret)})
	must(t, err)
	expect(alice, "/v3electionpb.Election/Campaign", `"key":"/a/e",`+id+ok)
	_, err = a.Revoke(ctx, lease.ID)
	must(t, err)
	expect(alice, "/etcdserverpb.Lease/LeaseRevoke", id+ok)

	// Members and maintenance
	_, err = r.MemberAddAsLearner(ctx, []string{"http://127.0.0.1:1"})
	must(t, err)
	expect(root, "/etcdserverpb.Cluster/MemberAdd", `"request":{"peerURLs":["http://127.0.0.1"],"isLearner":true},`+ok)
	_, err = a.Defragment(ctx, address)
	wantError(t, "a defragmentation", err, "permission denied")
	expect(alice, "/etcdserverpb.Maintenance/Defragment", denied)
	_, err = pb.NewMaintenanceClient(r.ActiveConnection()).Alarm(ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, Alarm: pb.AlarmType_NOSPACE})
	must(t, err)
	expect(root, "/etcdserverpb.Maintenance/Alarm", `"request":{"action":"DEACTIVATE","alarm":"NOSPACE"},`+ok)

	// JSON
	login, err := a.Authenticate(ctx, "alice", secret)
	must(t, err)
	exchange(t, http.MethodPost, "http://"+address+"/v3/kv/put", `{"key":"L2EvaA==","value":"`+base64.StdEncoding.EncodeToString([]byte(secret))+`"}`, login.Token)
	expect(alice, "/etcdserverpb.KV/Put", `"key":"/a/h",`+ok)
	exchange(t, http.MethodPost, "http://"+address+"/v3/auth/authenticate", `{"name":"alice","password":"no`+secret+`"}`, "")

	// The API of the console
	console := "http://" + address + "/api/v1/"
	exchange(t, http.MethodGet, console+"ls?prefix=/a/", "", login.Token)
	expect(alice, "GET /api/v1/ls", `"key":"/a/","end":"/a0",`+ok)
	exchange(t, http.MethodGet, console+"history?key=/b", "", login.Token)
	expect(alice, "GET /api/v1/history", `"key":"/b",`+denied)
	exchange(t, http.MethodPost, console+"backups", "", login.Token)
	expect(alice, "POST /api/v1/backups", denied)
	exchange(t, http.MethodPost, console+"session", `{"name":"bob","password":"`+secret+`"}`, "")
	expect(`"user":"bob","by":"password",`, "/etcdserverpb.Auth/Authenticate", `"result":"InvalidArgument","error":"etcdserver: authentication failed, invalid user ID or password"`)

	// The v2 API
	const byPassword = `"user":"alice","by":"password",`
	keys := "http://" + address + "/v2/keys"
	exchange(t, http.MethodPut, keys+"/a/dir/2?prevValue="+secret, "value="+secret, "user alice")
	expect(byPassword, "PUT /v2/keys/a/dir/2", `"key":"/a/dir/2","result":"404"`)
	exchange(t, http.MethodPut, keys+"/a/dir/2", "value="+secret, "user alice")
	expect(byPassword, "PUT /v2/keys/a/dir/2", `"key":"/a/dir/2",`+ok)
	exchange(t, http.MethodGet, keys+"/a/dir?recursive=true", "", "user alice")
	expect(byPassword, "GET /v2/keys/a/dir", `"key":"/a/dir","recursive":true,`+ok)
	exchange(t, http.MethodGet, keys+"/a/dir", "", "user eve")
	expect(`"user":"eve","by":"password",`, "GET /v2/keys/a/dir", `"key":"/a/dir","result":"401"`)
	exchange(t, http.MethodPut, keys+"/a/2", "value="+secret, "") // without net/http
	expect(anonymous, "PUT /v2/keys/a/2", `"key":"/a/2","result":"401"`)
	exchange(t, http.MethodPut, "http://"+address+"/v2/auth/users/bob", `{"user":"bob","password":"`+secret+`","roles":["app"]}`, "user root")
	expect(`"user":"root","by":"password",`, "PUT /v2/auth/users/bob", `"request":{"user":"bob","roles":["app"]},`+ok)

	// The user is known although there are no users afterwards.
	_, err = r.AuthDisable(ctx)
	must(t, err)
	expect(root, "/etcdserverpb.Auth/AuthDisable", ok)
	exchange(t, http.MethodDelete, keys+"/a?recursive=true", "", "")
	expect(anonymous, "DELETE /v2/keys/a", `"key":"/a","recursive":true,`+ok)
	return want
}

// At the level writes, reads are recorded only if they are refused because of their user.
func TestAudit_Writes(t *testing.T) {
	testenv.Parallel(t)
	data := t.TempDir()
	t.Run("requests", func(t *testing.T) {
		address, root := secured(t, "--audit-log=writes", "--data-dir="+data)
		alice, err := login(t, address, "alice", "alicepw")
		must(t, err)
		for _, key := range []string{"/a/read", "/refused"} {
			_, _ = alice.Get(t.Context(), key)
			_, _ = alice.Get(t.Context(), key, clientv3.WithSerializable())
			<-alice.Watch(t.Context(), key, clientv3.WithCreatedNotify())
			_, _ = alice.Txn(t.Context()).Then(clientv3.OpGet(key)).Commit()
		}
		_, err = root.MemberList(t.Context())
		must(t, err)
		_, err = root.AlarmList(t.Context())
		must(t, err)
		_, err = followpb.NewFollowClient(root.ActiveConnection()).Status(t.Context(), new(followpb.StatusRequest))
		must(t, err)
		_, err = alice.Put(t.Context(), "/a/written", "")
		must(t, err)
		request(t, address, "/v2/keys/a/read", "")
		for _, route := range []string{"edit", "approve", "abort", "rollback"} {
			exchange(t, http.MethodPost, "http://"+address+"/api/v1/releases/"+route+"?prefix=/released/", "", "")
		}
	})
	text := strings.Join(auditLines(t, filepath.Join(data, "audit.log")), "\n")
	for part, want := range map[string]int{
		`"key":"/a/read"`: 1, // without a user, by the v2 API
		`"call":"/etcdserverpb.KV/Range","key":"/refused","result":"PermissionDenied"`:                             2,
		`"call":"/etcdserverpb.Watch/Watch","key":"/refused","result":"PermissionDenied"`:                          1,
		`"call":"/etcdserverpb.KV/Txn","operations":[{"op":"range","key":"/refused"}],"result":"PermissionDenied"`: 1,
		`"key":"/released/"`:     4,
		`"key":"/a/written"`:     1,
		"MemberList":             0,
		"Alarm":                  0,
		"Follow":                 0,
		`/etcdserverpb.KV/Range`: 2,
	} {
		if got := strings.Count(text, part); got != want {
			t.Errorf("%s occurs %d times, not %d, in\n%s", part, got, want, text)
		}
	}
}

func TestAudit_OmitsProbes(t *testing.T) {
	testenv.Parallel(t)
	data := t.TempDir()
	t.Run("requests", func(t *testing.T) {
		_, root := secured(t, "--audit-log=all", "--data-dir="+data)
		_, err := grpc_health_v1.NewHealthClient(root.ActiveConnection()).Check(t.Context(), &grpc_health_v1.HealthCheckRequest{})
		must(t, err)
		_, err = root.Get(t.Context(), "health", clientv3.WithKeysOnly())
		must(t, err)
		_, err = root.Get(t.Context(), "health")
		must(t, err)
	})
	if text := strings.Join(auditLines(t, filepath.Join(data, "audit.log")), "\n"); strings.Count(text, "health") != 1 {
		t.Errorf("want only the read of the value in\n%s", text)
	}
}

// A client without rights cannot fill the files, which would delete older records.
func TestAudit_LargeRequests(t *testing.T) {
	testenv.Parallel(t)
	data := t.TempDir()
	t.Run("requests", func(t *testing.T) {
		address, root := secured(t, "--audit-log=writes", "--data-dir="+data)
		c, err := login(t, address, "", "")
		must(t, err)
		const size = 1_000_000
		_, err = c.Put(t.Context(), strings.Repeat("\x01", size), "")
		wantError(t, "a put", err, empty)
		_, err = login(t, address, strings.Repeat("\x01", size), "pw")
		wantError(t, "a login", err, "invalid user ID or password")
		_, err = c.MemberAdd(t.Context(), slices.Repeat([]string{"http://a:1"}, size/20))
		wantError(t, "a member", err, empty)
		operations := slices.Repeat([]clientv3.Op{clientv3.OpDelete("a")}, size/10)
		_, err = c.Txn(t.Context()).Then(operations...).Commit()
		wantError(t, "a transaction", err, "too many operations in txn request")
		_, err = root.Put(t.Context(), "/last", "")
		must(t, err)
	})
	text := strings.Join(auditLines(t, filepath.Join(data, "audit.log")), "\n")
	if len(text) > 20_000 || strings.Count(text, `"omitted":true,"result":"InvalidArgument"`) != 2 || !strings.Contains(text, `"key":"/last"`) {
		t.Errorf("%d bytes:\n%.20000s", len(text), text)
	}
}

// A certificate says who calls also if authentication is disabled.
func TestAudit_Certificate(t *testing.T) {
	testenv.Parallel(t)
	ca := authority.New(t, "ca")
	path := filepath.Join(t.TempDir(), "audit.log")
	t.Run("requests", func(t *testing.T) {
		cert, key := ca.Issue("server").Files(t)
		address := startServer(t, "https", "--cert-file="+cert, "--key-file="+key, "--trusted-ca-file="+ca.File(), "--client-cert-auth",
			"--audit-log=writes", "--audit-log-file="+path)
		roots := x509.NewCertPool()
		roots.AppendCertsFromPEM(ca.PEM)
		config := &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{ca.Issue("apiserver").TLS(t)}}
		c, err := clientv3.New(clientv3.Config{Endpoints: []string{"https://" + address}, TLS: config, Logger: zap.NewNop()})
		must(t, err)
		defer c.Close()
		_, err = c.Put(t.Context(), "grpc", "")
		must(t, err)
		web := &http.Client{Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}}
		for path, body := range map[string]string{"/v3/kv/put": `{"key":"anNvbg=="}`, "/v2/keys/v2": ""} {
			r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "https://"+address+path, strings.NewReader(body))
			must(t, err)
			if status, text := send(t, web, r); status >= 300 {
				t.Errorf("%s: %d %s", path, status, text)
			}
		}
	})
	got := auditLines(t, path)
	for _, want := range []string{
		`{"user":"apiserver","by":"certificate","from":"127.0.0.1","call":"/etcdserverpb.KV/Put","key":"grpc","result":"OK"}`,
		`{"user":"apiserver","by":"certificate","from":"127.0.0.1","call":"/etcdserverpb.KV/Put","key":"json","result":"OK"}`,
		`{"user":"apiserver","by":"certificate","from":"127.0.0.1","call":"POST /v2/keys/v2","key":"/v2","result":"OK"}`,
	} {
		if !slices.Contains(got, want) {
			t.Errorf("missing: %s in\n%s", want, strings.Join(got, "\n"))
		}
	}
}

// Writes that the quota refuses have keys, too, although they do not enter the log.
func TestAudit_Quota(t *testing.T) {
	testenv.Parallel(t)
	path := filepath.Join(t.TempDir(), "audit.log")
	t.Run("requests", func(t *testing.T) {
		address := startServer(t, "http", "--quota-backend-bytes=1000", "--audit-log=writes", "--audit-log-file="+path)
		c, err := login(t, address, "", "")
		must(t, err)
		_, err = c.Txn(t.Context()).Then(clientv3.OpPut("first", secret+strings.Repeat("x", 1000))).Commit()
		wantError(t, "a transaction", err, "database space exceeded")
		_, err = c.Put(t.Context(), "second", secret)
		wantError(t, "a put", err, "database space exceeded")
	})
	const refused = `"result":"ResourceExhausted","error":"etcdserver: mvcc: database space exceeded"}`
	got := strings.Join(auditLines(t, path), "\n")
	for _, want := range []string{
		`"operations":[{"op":"put","key":"first"}],` + refused,
		`"key":"second",` + refused,
	} {
		if !strings.Contains(got, want) {
			t.Errorf("missing: %s in\n%s", want, got)
		}
	}
}

// A member that adds itself has no user.
func TestAudit_Join(t *testing.T) {
	testenv.Parallel(t)
	path := filepath.Join(t.TempDir(), "audit.log")
	t.Run("members", func(t *testing.T) {
		peers := port.Free(t)
		startMember(t, port.Free(t), peers, "--initial-cluster=default=http://"+peers, "--audit-log=writes", "--audit-log-file="+path)
		startMember(t, port.Free(t), port.Free(t), "--name=second", "--join="+peers)
	})
	got := strings.Join(auditLines(t, path), "\n")
	if want := `{"by":"member","from":"127.0.0.1","call":"/etcdserverpb.Cluster/MemberAdd","request":{"peerURLs":["http://127.0.0.1"],"isLearner":true},"result":"OK"}`; !strings.Contains(got, want) {
		t.Errorf("missing: %s in\n%s", want, got)
	}
}

// A full file is renamed while the server runs. While the file cannot be written, requests
// continue and their records wait.
func TestAudit_Files(t *testing.T) {
	testenv.Parallel(t)
	dir := filepath.Join(t.TempDir(), "logs")
	must(t, os.Mkdir(dir, 0o700))
	path := filepath.Join(dir, "audit.log")
	const writes = 300
	t.Run("requests", func(t *testing.T) {
		address := startServer(t, "http", "--audit-log=writes", "--audit-log-file="+path, "--audit-log-max-size=1MiB")
		c, err := login(t, address, "", "")
		must(t, err)
		write := func(from, to int) {
			for i := from; i < to; i++ {
				var operations []clientv3.Op
				for j := range 10 {
					operations = append(operations, clientv3.OpPut(fmt.Sprintf("%04d%s%d", i, strings.Repeat("x", 1000), j), secret))
				}
				_, err := c.Txn(t.Context()).Then(operations...).Commit()
				must(t, err)
			}
		}
		write(0, writes/2)
		var full []string
		wait.For(t, "the first full file", func() bool {
			full, _ = filepath.Glob(filepath.Join(dir, "audit-*.log"))
			return len(full) > 0
		})
		must(t, os.Rename(dir, dir+"-away"))
		write(writes/2, writes)
		must(t, os.Rename(dir+"-away", dir))
	})
	files, err := filepath.Glob(filepath.Join(dir, "audit*.log"))
	must(t, err)
	seen := map[string]bool{}
	for _, file := range files {
		for _, line := range auditLines(t, file) {
			if _, key, ok := strings.Cut(line, `"key":"`); ok {
				seen[key[:4]] = true
			}
		}
		if info, err := os.Stat(file); err != nil || info.Size() > 1<<20 {
			t.Errorf("%s: %d bytes, %v", file, info.Size(), err)
		}
	}
	if len(seen) != writes || len(files) != 3 {
		t.Errorf("%d of %d transactions are recorded, in %d files", len(seen), writes, len(files))
	}
}

func TestAudit_RefusesPath(t *testing.T) {
	s, _, err := config.Parse([]string{"--data-dir=" + t.TempDir(), "--listen-client-urls=http://127.0.0.1:0", "--advertise-client-urls=http://127.0.0.1:0",
		"--listen-peer-urls=http://127.0.0.1:0", "--audit-log=all", "--audit-log-file=/missing/audit.log"}, nil, "kvorum")
	must(t, err)
	if err := Run(t.Context(), Options{Settings: s}); err == nil || !strings.Contains(err.Error(), "--audit-log-file: open /missing/audit.log") {
		t.Error(err)
	}
}
