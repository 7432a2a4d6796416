//go:build process

package promises

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/klauspost/compress/zstd"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/server/bootstrap"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/port"
	"github.com/kvorum/kvorum/internal/testenv/process"
)

// TestData opens what earlier versions have stored in testdata/data, and compares the content with what each version returned
// itself. A sample is named after a release, or after the first commit of a format:
//
//	state formats 1 to 12   cb55ea2 80d01cb d013f3d bf7736a 80faf93 fd4b352 93d2708 1881f7d 8a61c0c 57b1032 356df90 1f9e2e0
//	0.1.0 and 0.4.0         0b320a4 396267e
//	wal/history             b35861c
//	etcd's layout           1155288
//
// A sample with the suffix -killed has its writes only in the log, so the server must apply them in the format of that version.
// TestSamples has killed servers of the other formats.
func TestData(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	for _, name := range namesIn(t, "data", ".tar.zst") {
		t.Run(name, func(t *testing.T) {
			stored := filepath.Join("testdata", "data", name)
			dir := t.TempDir()
			unpack(t, stored+".tar.zst", dir)
			text, err := os.ReadFile(stored + ".txt")
			if err != nil {
				t.Fatal(err)
			}
			want := string(text)
			users := strings.Contains(want, "\nuser ") // formats 1 and 2 have none

			// Formats 1 to 3 have no join tokens, snapshots or backups, and the killed servers have made none.
			token, err := os.ReadFile(filepath.Join(dir, "token"))
			backups := err == nil

			s, c := open(t, "", filepath.Join(dir, "data"), backups)
			compare(t, "the data directory", want, content(t, s, c, users))
			if !backups {
				return
			}
			if _, err := bootstrap.Enroll(t.Context(), bootstrap.EnrollOptions{
				Dir: t.TempDir(), Join: []string{s.PeerAddr}, Token: string(token), Dial: new(net.Dialer).DialContext, Logger: slog.New(slog.DiscardHandler),
			}); err != nil {
				t.Errorf("the join token: %v", err)
			}
			s.Stop()

			program := process.Binary(t)
			for name, args := range map[string][]string{
				"the snapshot": {"snapshot", "restore", filepath.Join(dir, "snapshot.db"), "--bump-revision=0"},
				"the backup":   {"restore", filepath.Join(dir, "backups"), "--bump-revision=0"},
			} {
				restored := filepath.Join(t.TempDir(), "data")
				run(t, program, append(args, "--data-dir="+restored)...)
				s, c := open(t, "", restored, true)
				compare(t, name, withoutMembers(want), withoutMembers(content(t, s, c, users)))
				s.Stop()
			}
		})
	}
}

// putWithID is the write whose request ID the samples have recorded from format 10 on.
func putWithID(ctx context.Context, c *clientv3.Client) (*clientv3.PutResponse, error) {
	return c.Put(metadata.AppendToOutgoingContext(ctx, "idempotency-key", "sample"), "b", "2")
}

func TestData_KeepsRequestIDs(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	dir := t.TempDir()
	unpack(t, filepath.Join("testdata", "data", "57b1032.tar.zst"), dir)
	_, c := open(t, "", filepath.Join(dir, "data"), true)
	stored, err := c.Get(t.Context(), "b")
	must(t, err)
	repeated, err := putWithID(t.Context(), c)
	must(t, err)
	if got, want := repeated.Header.Revision, stored.Kvs[0].ModRevision; got != want {
		t.Errorf("the repetition has the revision %d, want %d", got, want)
	}
}

// The sample is from a member that has joined without --host, with version 0.10.0.
func TestData_KeepsTheAddressOfAJoinedMember(t *testing.T) {
	const host = "10.0.0.2"
	dir := filepath.Join("testdata", "data", "joined")
	id, err := bootstrap.ReadIdentity(dir)
	must(t, err)
	s, _, err := config.Parse([]string{"--data-dir=" + dir, "--join=10.0.0.1:2380"}, nil, "kvorum")
	must(t, err)
	if id.Host != host || s.ListenPeerURLs[0].Hostname() != host || s.InitialAdvertisePeerURLs[0].Hostname() != host {
		t.Errorf("the member has the address %q, listens on %v, and advertises %v", id.Host, s.ListenPeerURLs, s.InitialAdvertisePeerURLs)
	}
}

func compare(t *testing.T, what, want, got string) {
	t.Helper()
	if diff := cmp.Diff(strings.Split(want, "\n"), strings.Split(got, "\n")); diff != "" {
		t.Errorf("%s: -as stored +as read\n%s", what, diff)
	}
}

// open starts a server with the data in dir. Members use the certificates of their cluster, if
// it can make any.
func open(t *testing.T, program, dir string, secure bool) (*process.Server, *clientv3.Client) {
	t.Helper()
	peers := port.Free(t)
	url := "http://" + peers
	if secure {
		url = "https://" + peers
	}
	s := process.Start(t, process.Options{Binary: program, DataDir: dir, Flags: []string{
		"--enable-v2=true", "--listen-peer-urls=" + url, "--initial-advertise-peer-urls=" + url, "--initial-cluster=m1=" + url,
	}})
	s.PeerAddr = peers
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{s.ClientAddr}, Logger: zap.NewNop()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return s, c
}

func run(t *testing.T, program string, args ...string) string {
	t.Helper()
	var problems bytes.Buffer
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Args[0], cmd.Stderr = "kvorum", &problems
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s", strings.Join(args, " "), err, &problems)
	}
	return strings.TrimSpace(string(out))
}

// content describes everything that a server stores, as it answers itself.
func content(t *testing.T, s *process.Server, c *clientv3.Client, users bool) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var b strings.Builder
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}

	now, err := c.Get(ctx, "\x00", clientv3.WithFromKey())
	must(err)
	for revision := int64(1); revision <= now.Header.Revision; revision++ {
		r, err := c.Get(ctx, "\x00", clientv3.WithFromKey(), clientv3.WithRev(revision))
		if errors.Is(err, rpctypes.ErrCompacted) {
			continue
		}
		must(err)
		fmt.Fprintf(&b, "revision %d\n", revision)
		for _, kv := range r.Kvs {
			value := strconv.Quote(string(kv.Value))
			if len(kv.Value) > 100 {
				value = fmt.Sprintf("%d bytes with the sum %x", len(kv.Value), crc32.ChecksumIEEE(kv.Value))
			}
			fmt.Fprintf(&b, "  %q = %s, created %d, modified %d, version %d, lease %d\n", kv.Key, value, kv.CreateRevision, kv.ModRevision, kv.Version, kv.Lease)
		}
	}
	leases, err := c.Leases(ctx)
	must(err)
	for _, lease := range leases.Leases {
		l, err := c.TimeToLive(ctx, lease.ID, clientv3.WithAttachedKeys())
		must(err)
		fmt.Fprintf(&b, "lease %d of %d s: %q\n", l.ID, l.GrantedTTL, l.Keys)
	}
	if users {
		all, err := c.UserList(ctx)
		must(err)
		for _, name := range all.Users {
			u, err := c.UserGet(ctx, name)
			must(err)
			fmt.Fprintf(&b, "user %s: %q\n", name, u.Roles)
		}
		roles, err := c.RoleList(ctx)
		must(err)
		for _, name := range roles.Roles {
			r, err := c.RoleGet(ctx, name)
			must(err)
			for _, p := range r.Perm {
				fmt.Fprintf(&b, "role %s: %v %q %q\n", name, p.PermType, p.Key, p.RangeEnd)
			}
		}
	}
	fmt.Fprintf(&b, "v2 %s", remaining.ReplaceAllString(request(t, s, "GET", "/?recursive=true&sorted=true", ""), ""))
	members, err := c.MemberList(ctx)
	must(err)
	for _, m := range members.Members {
		fmt.Fprintf(&b, "member %x %s of %x\n", m.ID, m.Name, members.Header.ClusterId)
	}
	return b.String()
}

var (
	remaining  = regexp.MustCompile(`"ttl":\d+,?`)
	memberLine = regexp.MustCompile(`(?m)^member .*\n`)
)

// withoutMembers removes what restored data have of their own.
func withoutMembers(content string) string { return memberLine.ReplaceAllString(content, "") }

func request(t *testing.T, s *process.Server, method, path, body string) string {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, s.ClientURL()+"/v2/keys"+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode >= 300 {
		t.Fatalf("%s %s: %d %s, %v", method, path, resp.StatusCode, text, err)
	}
	return string(text)
}

const century = 100 * 365 * 24 * time.Hour

// makeData stores what a server makes of some writes, and what it then returns. The server is either killed after the writes, or
// it saves backups and stops.
func makeData(t *testing.T, stored, program string, killed bool) {
	t.Helper()
	dir := t.TempDir()
	s, c := open(t, program, filepath.Join(dir, "data"), !killed)
	s.AwaitFormat(t)
	ctx := t.Context()
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	lease, err := c.Grant(ctx, int64(century/time.Second))
	must(nil, err)
	for _, put := range [][2]string{{"a", "1"}, {"a", "2"}, {"empty", ""}, {"\x00binary\xff", "\x00\xff"}, {"gone", "1"}, {"large", strings.Repeat("0123456789", 1000)}} {
		must(c.Put(ctx, put[0], put[1]))
	}
	must(c.Put(ctx, "leased", "1", clientv3.WithLease(lease.ID)))
	must(c.Delete(ctx, "gone"))
	compacted, err := c.Put(ctx, "a", "3")
	must(nil, err)
	must(c.Txn(ctx).If(clientv3.Compare(clientv3.Value("a"), "=", "3")).Then(clientv3.OpPut("a", "4"), clientv3.OpPut("b", "1"), clientv3.OpDelete("empty")).Commit())
	must(c.Compact(ctx, compacted.Header.Revision, clientv3.WithCompactPhysical()))
	must(putWithID(ctx, c))
	request(t, s, "PUT", "/dir/file", "value=1")
	request(t, s, "PUT", "/dir/_hidden", "value=1")
	request(t, s, "POST", "/queue", "value=1")
	request(t, s, "PUT", "/dir/ttl", fmt.Sprintf("value=1&ttl=%d", int64(century/time.Second)))
	request(t, s, "PUT", "/empty", "dir=true")
	must(c.UserAdd(ctx, "root", "secret"))
	must(c.UserGrantRole(ctx, "root", "root"))
	must(c.RoleAdd(ctx, "app"))
	must(c.RoleGrantPermission(ctx, "app", "a", "b", clientv3.PermissionType(clientv3.PermReadWrite)))
	must(c.UserAdd(ctx, "alice", "secret"))
	must(c.UserGrantRole(ctx, "alice", "app"))
	said := content(t, s, c, true)
	if killed {
		s.Kill()
	} else {
		endpoint := "--endpoints=" + s.ClientAddr
		run(t, program, endpoint, "snapshot", "save", filepath.Join(dir, "snapshot.db"))
		run(t, program, endpoint, "backup", "now", filepath.Join(dir, "backups"))
		token := regexp.MustCompile(`kvj1_\S+`).FindString(run(t, program, "join-token", "--data-dir="+s.DataDir, "--validity="+century.String()))
		if err := os.WriteFile(filepath.Join(dir, "token"), []byte(token), 0o600); err != nil {
			t.Fatal(err)
		}
		s.Stop()
	}
	pack(t, dir, stored+".tar.zst")
	if err := os.WriteFile(stored+".txt", []byte(said), 0o644); err != nil {
		t.Fatal(err)
	}
}

func pack(t *testing.T, dir, name string) {
	t.Helper()
	file, err := os.Create(name)
	if err != nil {
		t.Fatal(err)
	}
	compressed, err := zstd.NewWriter(file, zstd.WithEncoderLevel(zstd.SpeedBestCompression))
	if err != nil {
		t.Fatal(err)
	}
	w := tar.NewWriter(compressed)
	if err := errors.Join(w.AddFS(os.DirFS(dir)), w.Close(), compressed.Close(), file.Close()); err != nil {
		t.Fatal(err)
	}
}

func unpack(t *testing.T, name, dir string) {
	t.Helper()
	file, err := os.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	compressed, err := zstd.NewReader(file)
	if err != nil {
		t.Fatal(err)
	}
	defer compressed.Close()
	for r := tar.NewReader(compressed); ; {
		header, err := r.Next()
		if err == io.EOF {
			return
		}
		if err != nil || !filepath.IsLocal(header.Name) {
			t.Fatalf("%s: %q, %v", name, header.Name, err)
		}
		path := filepath.Join(dir, header.Name)
		switch header.Typeflag {
		case tar.TypeDir:
			err = os.MkdirAll(path, 0o700)
		case tar.TypeSymlink:
			err = os.Symlink(header.Linkname, path)
		default:
			var text []byte
			if text, err = io.ReadAll(r); err == nil {
				err = errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, text, 0o600))
			}
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}
