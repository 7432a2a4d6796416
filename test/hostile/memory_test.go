//go:build process

package hostile

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/net/http2"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// These attacks make the server hold memory for clients that do not read, or do
// not finish their requests.

// storeLarge stores 16 MiB below large/.
func (v *target) storeLarge() {
	v.t.Helper()
	value := strings.Repeat("v", 1<<20)
	for i := range 16 {
		if _, err := v.client.c.Put(v.t.Context(), fmt.Sprint("large/", i), value); err != nil {
			v.t.Fatal(err)
		}
	}
	v.mark()
}

// TestUnreadResponses requests much data on many connections and reads none.
func TestUnreadResponses(t *testing.T) {
	testenv.Campaign(t)
	key, end := []byte("large/"), []byte("large0")
	watch := &pb.WatchCreateRequest{Key: key, RangeEnd: end, StartRevision: 1}
	watchJSON := `{"create_request":{"key":"` + encode64("large/") + `","range_end":"` + encode64("large0") + `","start_revision":"1"}}`
	for _, attack := range []struct {
		name        string
		method      string
		request     proto.Message
		connections int
		streams     uint32   // per connection
		http        []string // sent on 30 connections each
		memoryMax   int
	}{
		{name: "ranges", method: rangeMethod, request: &pb.RangeRequest{Key: key, RangeEnd: end}, connections: 20, streams: 20, memoryMax: heldBytesMax(t)},
		{name: "snapshots", method: "/etcdserverpb.Maintenance/Snapshot", request: &pb.SnapshotRequest{}, connections: 5, streams: 100, memoryMax: memoryBytesMax},
		{
			name: "watches", method: watchMethod, request: &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: watch}},
			connections: 20, streams: 20, memoryMax: heldBytesMax(t), http: []string{
				fmt.Sprintf("POST /v3/watch HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%s", len(watchJSON), watchJSON),
				"GET /v2/keys/large?recursive=true&wait=true&stream=true&waitIndex=1 HTTP/1.1\r\nHost: localhost\r\n\r\n",
			},
		},
	} {
		t.Run(attack.name, func(t *testing.T) {
			limitGarbage(t)
			v := start(t, options{flags: []string{"--enable-v2=true"}})
			v.memoryMax = attack.memoryMax
			v.storeLarge()
			for i := range 30 * len(attack.http) {
				conn, err := net.Dial("tcp", v.servers[0].ClientAddr)
				if err != nil {
					t.Fatal(err)
				}
				defer conn.Close()
				conn.(*net.TCPConn).SetReadBuffer(4096)
				io.WriteString(conn, attack.http[i%len(attack.http)])
			}
			for range attack.connections {
				c := dialHTTP2(t, v.servers[0])
				c.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: 1<<31 - 1})
				c.WriteWindowUpdate(0, 1<<30)
				for i := range attack.streams {
					// A watch stays open for more requests; the others end with one.
					last := attack.method != watchMethod
					if c.call(2*i+1, attack.method) != nil || c.WriteData(2*i+1, last, message(t, attack.request)) != nil {
						break
					}
				}
			}
			v.during(3 * time.Second)
			v.survives()
		})
	}
}

// TestGRPC_HalfMessages sends incomplete large requests on many connections.
func TestGRPC_HalfMessages(t *testing.T) {
	testenv.Campaign(t)
	limitGarbage(t)
	v := start(t, options{})
	v.memoryMax = heldBytesMax(t)
	const size = 1 << 20
	head := binary.BigEndian.AppendUint32([]byte{0}, size)
	body := make([]byte, 16<<10)
	for range 20 {
		c := dialHTTP2(t, v.servers[0])
		c.drain()
		for i := range uint32(60) {
			if c.call(2*i+1, putMethod) != nil || c.WriteData(2*i+1, false, head) != nil {
				break
			}
		}
		time.Sleep(10 * time.Millisecond) // for the larger windows; without them the streams end
		for range size/len(body) - 1 {
			for i := range uint32(60) {
				if c.WriteData(2*i+1, false, body) != nil {
					break
				}
			}
		}
	}
	v.during(time.Second)
	v.survives()
}

// TestWatch_Many creates many watchers on one stream, each with a history to
// read, and cancels none.
func TestWatch_Many(t *testing.T) {
	testenv.Campaign(t)
	v := start(t, options{})
	v.fill(20_000)
	v.mark()
	c := dialHTTP2(t, v.servers[0])
	c.drain()
	if err := c.call(1, watchMethod); err != nil {
		t.Fatal(err)
	}
	for i := range int64(20_000) {
		create := message(t, &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{
			Key: everything, RangeEnd: everything, StartRevision: 1 + i%100, PrevKv: true,
		}}})
		if err := c.WriteData(1, false, create); err != nil {
			t.Logf("cut off at watcher %d: %v", i, err)
			break
		}
	}
	v.during(3 * time.Second)
	v.survives()
}

// TestLeases_ExpireTogether lets many leases with one key each expire at the
// same time.
func TestLeases_ExpireTogether(t *testing.T) {
	testenv.Campaign(t)
	v := start(t, options{})
	const n = 50_000
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	work := make(chan int, n)
	for i := range n {
		work <- i
	}
	close(work)
	done := make(chan error, 50)
	for range cap(done) {
		go func() {
			for i := range work {
				lease, err := v.client.c.Grant(ctx, 5)
				if err == nil {
					_, err = v.client.c.Put(ctx, fmt.Sprint("leased/", i), "", clientv3.WithLease(lease.ID))
				}
				if err != nil && !strings.Contains(err.Error(), "lease not found") { // expired already, on a slow machine
					done <- err
					return
				}
			}
			done <- nil
		}()
	}
	for range cap(done) {
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
	v.mark()
	wait.For(t, "the leases to expire", func() bool {
		r, err := v.client.c.Get(ctx, "leased/", clientv3.WithPrefix(), clientv3.WithCountOnly())
		return err == nil && r.Count == 0
	})
	v.survives()
}
