//go:build process

package hostile

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/launch"
	"github.com/kvorum/kvorum/internal/testenv/port"
	"github.com/kvorum/kvorum/internal/testenv/process"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// These tests send every kind of request whose cost grows with the stored data to a member and a proxy that have
// 512 MiB each. A request may be served or rejected, but the peak of resident memory must stay below the limit.

const memoryLimit = 512 << 20

var (
	folder, folderEnd = []byte("/a/"), []byte("/a0")
	folderJSON        = fmt.Sprintf(`"key":%q,"range_end":%q`, encode64("/a/"), encode64("/a0"))
)

// endpoint is a member or a proxy.
type endpoint struct {
	name, address string
	pid           int
	conn          *grpc.ClientConn
}

type limited struct {
	*testing.T
	member, proxy endpoint
	kv            pb.KVClient
	leases        pb.LeaseClient
}

// limitedBinary returns a script that runs the server with a /proc/meminfo of memoryLimit. The server then sizes
// itself as it does in a container, whereas GOMEMLIMIT would not count the program and the storage engine.
func limitedBinary(t *testing.T) string {
	if out, err := exec.Command("unshare", "-rm", "true").CombinedOutput(); err != nil {
		t.Skipf("needs user namespaces: %v: %s", err, out)
	}
	script := filepath.Join(t.TempDir(), "kvorum")
	text := fmt.Sprintf(`#!/bin/sh
case $1 in -*) set -- server "$@";; esac
exec unshare -rm sh -c 'mount --bind "$0" /proc/meminfo && exec "$@"' "$0.meminfo" '%s' "$@"
`, process.Binary(t))
	if err := errors.Join(os.WriteFile(script, []byte(text), 0o700),
		os.WriteFile(script+".meminfo", fmt.Appendf(nil, "MemTotal: %d kB\n", memoryLimit>>10), 0o600)); err != nil {
		t.Fatal(err)
	}
	return script
}

func startLimited(t *testing.T) *limited {
	binary, address := limitedBinary(t), port.Free(t)
	s := process.Start(t, process.Options{Binary: binary, Flags: []string{"--enable-v2=true"}})
	proxy := launch.Start(t, exec.Command(binary, "proxy", "--endpoints="+s.ClientAddr, "--listen-addr="+address))
	connect := func(name, address string, pid int) endpoint {
		conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32), grpc.WaitForReady(true)))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		wait.For(t, "the "+name, func() bool {
			_, err := pb.NewKVClient(conn).Range(t.Context(), &pb.RangeRequest{Key: folder})
			return err == nil
		})
		return endpoint{name, address, pid, conn}
	}
	l := &limited{T: t, member: connect("member", s.ClientAddr, s.PID())}
	l.proxy = connect("proxy", address, proxy.Process.Pid)
	l.kv, l.leases = pb.NewKVClient(l.member.conn), pb.NewLeaseClient(l.member.conn)
	return l
}

var peakLine = regexp.MustCompile(`VmHWM:\s*(\d+) kB`)

// measure checks the peak memory since its last call, and that err is nil or a rejection for lack of memory.
func (l *limited) measure(what string, err error) {
	l.Helper()
	result := "served"
	if err != nil {
		result = "rejected"
		if !regexp.MustCompile(`memory|exceed 32 MiB|larger than 16 MiB`).MatchString(err.Error()) {
			l.Errorf("%s: %v", what, err)
		}
	}
	for _, e := range []endpoint{l.member, l.proxy} {
		status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", e.pid))
		found := peakLine.FindSubmatch(status)
		if found == nil {
			l.Fatalf("%s: the %s has ended", what, e.name)
		}
		kilobytes, _ := strconv.Atoi(string(found[1]))
		result += fmt.Sprintf(", %s %d MiB", e.name, kilobytes>>10)
		if kilobytes<<10 > memoryLimit {
			l.Errorf("%s: the %s has used %d MiB", what, e.name, kilobytes>>10)
		}
		_ = os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", e.pid), []byte("5"), 0) // or else the peak includes all
	}
	l.Logf("%s: %s", what, result)
}

// fill writes keys in transactions of about 1 MiB, and returns how many it has written until an error.
func (l *limited) fill(keys int, format string, value []byte, lease int64) (int, error) {
	for n := 0; n < keys; {
		txn := new(pb.TxnRequest)
		for size := 0; size < 1e6 && len(txn.Success) < min(2000, keys-n); {
			key := fmt.Appendf(nil, format, n+len(txn.Success))
			op := put(key, value)
			op.GetRequestPut().Lease = lease
			txn.Success, size = append(txn.Success, op), size+len(key)+len(value)
		}
		if _, err := l.kv.Txn(l.Context(), txn); err != nil {
			return n, err
		}
		n += len(txn.Success)
	}
	return keys, nil
}

// open sends an HTTP request, which is a POST if it has a body.
func (e endpoint) open(ctx context.Context, path, body string) (io.ReadCloser, error) {
	method := http.MethodGet
	if body != "" {
		method = http.MethodPost
	}
	request, _ := http.NewRequestWithContext(ctx, method, "http://"+e.address+path, strings.NewReader(body))
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, err
	}
	if response.StatusCode != http.StatusOK {
		defer response.Body.Close()
		text, _ := io.ReadAll(io.LimitReader(response.Body, 300))
		return nil, fmt.Errorf("%s: %s", response.Status, text)
	}
	return response.Body, nil
}

// readAll reads the keys below /a/ in every way.
func (l *limited) readAll() {
	l.Helper()
	ctx, prefix := l.Context(), fmt.Sprintf(`"prefix":%q`, encode64("/a/"))
	all := &pb.RangeRequest{Key: folder, RangeEnd: folderEnd}
	for _, e := range []endpoint{l.member, l.proxy} {
		kv := pb.NewKVClient(e.conn)
		_, err := kv.Range(ctx, all)
		l.measure(e.name+": range", err)
		_, err = kv.Range(ctx, &pb.RangeRequest{Key: folder, RangeEnd: folderEnd, SortTarget: pb.RangeRequest_VALUE})
		l.measure(e.name+": sorted range", err)
		_, err = kv.Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{ranged(all)}})
		l.measure(e.name+": transaction", err)
		requests := [][2]string{{"/v3/kv/range", "{" + folderJSON + "}"}, {"/api/v1/folder?prefix=/a/"}}
		if e == l.member { // a proxy only passes these through
			requests = append(requests, [][2]string{
				{"/v3/maintenance/hashkv", "{}"},
				{"/v2/keys/a?recursive=true"},
				{"/api/v1/ls?prefix=/a/&limit=1000"},
				{"/api/v1/keys?prefix=/a/&limit=1000"},
				{"/api/v1/search?prefix=/a/&text=a&limit=1000"},
				{"/api/v1/diff?prefix=/a/&from=1&full=true&limit=1000"},
				{"/api/v1/export", "{" + prefix + "}"},
				{"/api/v1/export", "{" + prefix + `,"nested":true}`},
				{"/api/v1/export", "{" + prefix + `,"nested":true,"format":"json"}`},
				{"/api/v1/plan", "{" + prefix + `,"operation":"delete"}`},
				{"/api/v1/plan", "{" + prefix + fmt.Sprintf(`,"operation":"move","to":%q,"force":true}`, encode64("/b/"))},
			}...)
		}
		for _, r := range requests {
			body, err := e.open(ctx, r[0], r[1])
			if err == nil {
				_, err = io.Copy(io.Discard, body)
				body.Close()
			}
			l.measure(e.name+": "+r[0]+" "+r[1], err)
		}
	}
}

// gzipCodec compresses requests, which the compressor of this package does not.
type gzipCodec struct{}

func (gzipCodec) Name() string                    { return "proto" }
func (gzipCodec) Unmarshal(b []byte, v any) error { return proto.Unmarshal(b, v.(proto.Message)) }

func (gzipCodec) Marshal(v any) ([]byte, error) {
	var packed bytes.Buffer
	z := gzip.NewWriter(&packed)
	b, err := proto.Marshal(v.(proto.Message))
	_, writeErr := z.Write(b)
	err = errors.Join(err, writeErr, z.Close())
	return packed.Bytes(), err
}

// watchAll starts each kind of watcher of /a/ and calls remove. Each watcher must get all deletions or a rejection.
func (l *limited) watchAll(what string, keys int, remove func() error) {
	l.Helper()
	ctx, cancel := context.WithTimeout(l.Context(), 5*time.Minute)
	defer cancel()
	var watchers sync.WaitGroup
	create := &pb.WatchCreateRequest{Key: folder, RangeEnd: folderEnd, PrevKv: true}
	for name, w := range map[string]struct {
		endpoint
		options []grpc.CallOption
	}{
		"compressed": {l.member, []grpc.CallOption{grpc.UseCompressor("gzip"), grpc.ForceCodec(gzipCodec{})}},
		"proxy":      {l.proxy, nil},
	} {
		stream, err := pb.NewWatchClient(w.conn).Watch(ctx, w.options...)
		if err == nil {
			err = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}})
		}
		if err == nil {
			_, err = stream.Recv()
		}
		if err != nil {
			l.Fatal(err)
		}
		watchers.Go(func() {
			r, err := stream.Recv()
			if canceled := w.endpoint == l.proxy && strings.Contains(r.GetCancelReason(), "memory"); canceled {
				l.Logf("%s: the proxy has canceled its watcher", what)
			} else if len(r.GetEvents()) != keys {
				l.Errorf("%s: the %s watcher has %d of %d events: %v", what, name, len(r.GetEvents()), keys, err)
			}
		})
	}
	for path, body := range map[string]string{
		"/v2/keys/a?recursive=true&wait=true&stream=true": "",
		"/v3/watch": `{"create_request":{` + folderJSON + `,"prev_kv":true}}`,
	} {
		stream, err := l.member.open(ctx, path, body)
		if err != nil {
			l.Fatal(err)
		}
		watchers.Go(func() {
			defer stream.Close()
			lines, want := 0, keys
			if body != "" {
				want = 2 // the creation, and then the events or a rejection
			}
			for buffer := make([]byte, 64<<10); lines < want; {
				n, err := stream.Read(buffer)
				if lines += bytes.Count(buffer[:n], []byte("\n")); err != nil && lines < want {
					l.Errorf("%s: %s has %d of %d lines: %v", what, path, lines, want, err)
					return
				}
			}
		})
	}
	err := remove()
	if err != nil {
		cancel()
	}
	watchers.Wait()
	l.measure(what, err)
}

func (l *limited) grant(seconds int64) int64 {
	l.Helper()
	r, err := l.leases.LeaseGrant(l.Context(), &pb.LeaseGrantRequest{TTL: seconds})
	if err != nil {
		l.Fatal(err)
	}
	return r.ID
}

func (l *limited) revoke(id int64) func() error {
	return func() error {
		_, err := l.leases.LeaseRevoke(l.Context(), &pb.LeaseRevokeRequest{ID: id})
		return err
	}
}

// Control characters take six times their size in JSON. The sizes lie just below and far above the limits.
func TestLimited_LargeValues(t *testing.T) {
	testenv.Campaign(t)
	for _, keys := range testenv.Sample(t, 1, []int{16, 22, 66, 88, 300}) {
		t.Run(fmt.Sprint(keys, "MB"), func(t *testing.T) {
			l := startLimited(t)
			_, err := l.fill(keys, "/a/%03d", bytes.Repeat([]byte{1}, 1e6), 0)
			l.measure("fill", err)
			l.readAll()
			if body, err := l.member.open(t.Context(), "/v3/kv/deleterange", "{"+folderJSON+`,"prev_kv":true}`); err == nil {
				body.Close()
				l.measure("deletion as JSON", nil)
			} else if r, _ := l.kv.Range(t.Context(), &pb.RangeRequest{Key: []byte("/a/000")}); r.GetCount() != 1 {
				t.Errorf("a deletion was executed, but returned %v", err)
			}
			lease := l.grant(3600)
			if _, err := l.fill(keys, "/a/%03d", bytes.Repeat([]byte{1}, 1e6), lease); err != nil {
				t.Fatal(err)
			}
			l.watchAll("revoke", keys, l.revoke(lease))
		})
	}
}

// The deletion fits into the memory, so no limit may reject it.
func TestLimited_ManyKeysAreDeleted(t *testing.T) {
	testenv.Campaign(t)
	const keys = 600_000
	l := startLimited(t)
	if _, err := l.fill(keys, "/a/%07d", []byte("value"), 0); err != nil {
		t.Fatal(err)
	}
	r, err := l.kv.DeleteRange(t.Context(), &pb.DeleteRangeRequest{Key: folder, RangeEnd: folderEnd})
	if r.GetDeleted() != keys {
		t.Errorf("%d keys were deleted: %v", r.GetDeleted(), err)
	}
	l.measure("deletion", err)
}

func TestLimited_LargestLease(t *testing.T) {
	testenv.Campaign(t)
	formats := map[string]string{"short keys": "/a/%07d", "long keys": "/a/%0100000d"}
	for _, name := range testenv.Sample(t, 1, []string{"short keys", "long keys"}) {
		t.Run(name, func(t *testing.T) {
			l, format := startLimited(t), formats[name]
			lease := l.grant(3600)
			keys, err := l.fill(1e6, format, []byte("value"), lease)
			if err == nil || !strings.Contains(err.Error(), fault.LeaseTooLarge.Text) {
				t.Fatalf("after %d keys: %v", keys, err)
			}
			l.measure(fmt.Sprint("fill ", keys, " keys"), nil)
			if _, err := l.fill(1, format, []byte("other"), lease); err != nil {
				t.Errorf("a key that the lease has already: %v", err)
			}
			l.readAll()
			_, err = l.leases.LeaseTimeToLive(t.Context(), &pb.LeaseTimeToLiveRequest{ID: lease, Keys: true})
			l.measure("keys of the lease", err)
			l.watchAll("revoke", keys, l.revoke(lease))
		})
	}
}

func TestLimited_LeasesExpireTogether(t *testing.T) {
	testenv.Campaign(t)
	l := startLimited(t)
	const leases, keys, seconds = 8, 100_000, 60
	var ids []int64
	for range leases {
		ids = append(ids, l.grant(seconds))
	}
	for i, id := range ids {
		_, err := l.fill(keys, fmt.Sprintf("/a/%d/%%06d", i), nil, id)
		l.measure("fill", err)
	}
	for end := time.Now().Add(2 * seconds * time.Second); ; time.Sleep(time.Second) {
		r, err := l.leases.LeaseLeases(l.Context(), &pb.LeaseLeasesRequest{})
		if err != nil || time.Now().After(end) {
			t.Fatal("the leases have not expired: ", err)
		}
		if len(r.Leases) == 0 {
			break
		}
	}
	l.measure("expiry", nil)
}
