//go:build process

package hostile

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coder/websocket"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/authority"
)

// randomClient mixes valid requests with damaged ones and with random bytes, on
// every port and in every protocol. Its keys start with mean/.
type randomClient struct {
	*rand.Rand
	v     *target
	conn  *grpc.ClientConn
	claim hello // its identity on the peer port
}

// meanTime bounds an action: some are never answered.
const meanTime = 50 * time.Millisecond

var meanActions = []struct {
	name string
	do   func(*randomClient, context.Context)
}{
	{"gRPC", (*randomClient).grpc},
	{"damaged gRPC", (*randomClient).damagedGRPC},
	{"HTTP/2 frames", (*randomClient).frames},
	{"HTTP/1.1", (*randomClient).http1},
	{"WebSocket", (*randomClient).webSocket},
	{"TLS", (*randomClient).tls},
	{"peer port", (*randomClient).peer},
}

// TestRandomClient compares the latency of the well-behaved client with and
// without random clients.
func TestRandomClient(t *testing.T) {
	testenv.Campaign(t)
	seed, duration := testenv.Seed(t), testenv.Duration(0, 0, testenv.CampaignSize(10*time.Second, time.Minute))
	cert, key := authority.New(t, "clients").Issue("server").Files(t)
	v := start(t, options{cert: cert, key: key, flags: []string{"--enable-v2=true"}})
	v.during(duration / 4)
	v.mark()
	ctx, cancel := context.WithTimeout(t.Context(), duration)
	defer cancel()
	claim := v.asUnknownMember(v.servers[0], 0)
	var counts [16]atomic.Int64
	var running sync.WaitGroup
	for i := range uint64(4) {
		m := &randomClient{Rand: rand.New(rand.NewPCG(seed, i)), v: v, conn: v.servers[0].Dial(t), claim: claim}
		running.Go(func() {
			for ctx.Err() == nil && v.alive() {
				n := m.IntN(len(meanActions))
				one, cancel := context.WithTimeout(ctx, meanTime)
				meanActions[n].do(m, one)
				cancel()
				counts[n].Add(1)
			}
		})
	}
	running.Wait()
	for i, a := range meanActions {
		t.Logf("%6d times %s", counts[i].Load(), a.name)
	}
	calm, attacked := v.client.quantile(0.99)
	t.Logf("99%% of the well-behaved client's requests took at most %v alone, and %v beside the mean clients: %.1f times as long",
		calm, attacked, float64(attacked)/float64(max(calm, 1)))
	v.survives()
}

func (m *randomClient) key() []byte { return fmt.Appendf(nil, "mean/%d", m.IntN(1000)) }

// number returns mostly limits of integer ranges.
func (m *randomClient) number() int64 {
	edges := []int64{0, 1, -1, 2, 127, 128, math.MaxInt32, math.MaxInt64, math.MinInt64, 1 << 20}
	return edges[m.IntN(len(edges))]
}

func (m *randomClient) noise(n int) []byte {
	b := make([]byte, m.IntN(n+1))
	for i := range b {
		b[i] = byte(m.Uint32())
	}
	return b
}

// damage returns b, mostly with a few changes.
func (m *randomClient) damage(b []byte) []byte {
	b = slices.Clone(b)
	for range m.IntN(4) {
		if len(b) == 0 {
			return m.noise(20)
		}
		at := m.IntN(len(b))
		switch m.IntN(5) {
		case 0:
			b[at] = byte(m.Uint32())
		case 1:
			b = b[:at]
		case 2:
			b = slices.Insert(b, at, m.noise(8)...)
		case 3:
			b = slices.Delete(b, at, min(len(b), at+m.IntN(8)))
		case 4:
			b = append(b, b[at:]...)
		}
	}
	return b
}

// request returns a valid request, often with absurd numbers. It never deletes
// or overwrites keys of other clients.
func (m *randomClient) request() (method string, _ proto.Message) {
	key := m.key()
	switch m.IntN(10) {
	case 0:
		return putMethod, &pb.PutRequest{Key: key, Value: m.noise(2000), Lease: m.number() * int64(m.IntN(2)), PrevKv: true}
	case 1:
		return rangeMethod, &pb.RangeRequest{
			Key: key, RangeEnd: everything, Limit: m.number(), Revision: m.number() * int64(m.IntN(2)), MinModRevision: m.number(),
			SortTarget: pb.RangeRequest_SortTarget(m.IntN(6)), SortOrder: pb.RangeRequest_SortOrder(m.IntN(4)),
		}
	case 2:
		return "/etcdserverpb.KV/DeleteRange", &pb.DeleteRangeRequest{Key: key, PrevKv: true}
	case 3:
		txn := &pb.TxnRequest{Success: []*pb.RequestOp{put(key, m.noise(100)), ranged(&pb.RangeRequest{Key: everything, RangeEnd: everything, Limit: 10}), {}}}
		return "/etcdserverpb.KV/Txn", &pb.TxnRequest{Compare: []*pb.Compare{{}, {Key: key, RangeEnd: everything, Result: pb.Compare_CompareResult(m.IntN(5))}}, Failure: []*pb.RequestOp{nested(txn)}}
	case 4:
		return "/etcdserverpb.Lease/LeaseGrant", &pb.LeaseGrantRequest{TTL: m.number(), ID: m.number()}
	case 5:
		return "/etcdserverpb.Lease/LeaseRevoke", &pb.LeaseRevokeRequest{ID: m.number()}
	case 6:
		return "/etcdserverpb.Maintenance/HashKV", &pb.HashKVRequest{Revision: m.number()}
	case 7:
		return watchMethod, &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{
			Key: key, RangeEnd: everything, StartRevision: m.number(), WatchId: m.number(), Fragment: true, ProgressNotify: true, PrevKv: true,
		}}}
	case 8:
		return keepAliveMethod, &pb.LeaseKeepAliveRequest{ID: m.number()}
	default:
		return "/etcdserverpb.Maintenance/Snapshot", &pb.SnapshotRequest{}
	}
}

func (m *randomClient) invoke(ctx context.Context, method string, request []byte) {
	stream, err := m.conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}, method, grpc.ForceCodec(rawCodec{}))
	if err != nil {
		return
	}
	if stream.SendMsg(&raw{request}) != nil || m.IntN(2) == 0 && stream.CloseSend() != nil {
		return
	}
	for range 1 + m.IntN(3) {
		if stream.RecvMsg(&raw{}) != nil {
			return
		}
	}
}

func (m *randomClient) grpc(ctx context.Context) {
	method, request := m.request()
	b, err := proto.Marshal(request)
	if err == nil {
		m.invoke(ctx, method, b)
	}
}

func (m *randomClient) damagedGRPC(ctx context.Context) {
	method, request := m.request()
	if strings.HasSuffix(method, "DeleteRange") || strings.HasSuffix(method, "Txn") {
		return // damage could make it one that deletes keys of others
	}
	b, err := proto.Marshal(request)
	if err == nil {
		m.invoke(ctx, method, m.damage(b))
	}
}

// dial connects until ctx ends. The responses are either discarded or never
// read.
func (m *randomClient) dial(ctx context.Context, addr string) (net.Conn, bool) {
	conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, false
	}
	end, _ := ctx.Deadline()
	conn.SetDeadline(end)
	return conn, true
}

func (m *randomClient) frames(ctx context.Context) {
	conn, ok := m.dial(ctx, m.v.servers[0].ClientAddr)
	if !ok {
		return
	}
	defer conn.Close()
	io.WriteString(conn, http2.ClientPreface)
	c := newHTTP2Client(conn)
	c.AllowIllegalWrites = true
	c.WriteSettings()
	if m.IntN(2) == 0 {
		c.drain()
	}
	for range 1 + m.IntN(50) {
		stream := uint32(m.IntN(20))
		var err error
		switch m.IntN(8) {
		case 0, 1:
			method, _ := m.request()
			err = c.call(stream, method, "grpc-timeout", fmt.Sprint(m.Uint32(), "S"))
		case 2:
			_, request := m.request()
			b, _ := proto.Marshal(request)
			b = append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(b))), b...)
			err = c.WriteData(stream, m.IntN(2) == 0, m.damage(b))
		case 3:
			err = c.WriteSettings(http2.Setting{ID: http2.SettingID(m.IntN(10)), Val: m.Uint32()})
		case 4:
			err = c.WriteWindowUpdate(stream, m.Uint32())
		case 5:
			err = c.WriteRSTStream(stream, http2.ErrCode(m.IntN(14)))
		case 6:
			err = c.WritePing(false, [8]byte{})
		default:
			err = c.WriteRawFrame(http2.FrameType(m.IntN(12)), http2.Flags(m.Uint32()), stream, m.noise(100))
		}
		if err != nil {
			return
		}
	}
}

func (m *randomClient) http1(ctx context.Context) {
	conn, ok := m.dial(ctx, m.v.servers[0].ClientAddr)
	if !ok {
		return
	}
	defer conn.Close()
	key := m.key()
	body := fmt.Sprintf(`{"key":"%s","value":"%s"}`, encode64(string(key)), encode64(string(m.noise(100))))
	requests := []string{
		fmt.Sprintf("POST /v3/kv/put HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%s", len(body), body),
		fmt.Sprintf("POST /v3/kv/range HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n%x\r\n%s\r\n0\r\n\r\n", len(body), body),
		fmt.Sprintf("PUT /v2/keys/%s?value=x&ttl=%d HTTP/1.1\r\nHost: localhost\r\n\r\n", key, m.number()),
		fmt.Sprintf("GET /v2/keys/%s?wait=true&waitIndex=%d&recursive=true HTTP/1.1\r\nHost: localhost\r\n\r\n", key, m.number()),
		"GET /metrics HTTP/1.1\r\nHost: localhost\r\nAccept-Encoding: gzip\r\n\r\n",
		"GET /health HTTP/1.1\r\nHost: localhost\r\nExpect: 100-continue\r\nContent-Length: 9999999999\r\n\r\n",
	}
	for range 1 + m.IntN(5) {
		if _, err := conn.Write(m.damage([]byte(requests[m.IntN(len(requests))]))); err != nil {
			return
		}
	}
	if m.IntN(2) == 0 {
		io.Copy(io.Discard, conn)
	}
}

func (m *randomClient) webSocket(ctx context.Context) {
	path := []string{"/v3/watch", "/v3/kv/put", "/v3/lease/keepalive", "/"}[m.IntN(4)]
	conn, _, err := websocket.Dial(ctx, "ws://"+m.v.servers[0].ClientAddr+path, nil)
	if err != nil {
		return
	}
	defer conn.CloseNow()
	text := fmt.Appendf(nil, `{"create_request":{"key":"%s","range_end":"AA==","start_revision":"%d"}}`, encode64("mean/"), m.number())
	for range 1 + m.IntN(4) {
		if conn.Write(ctx, websocket.MessageType(1+m.IntN(2)), m.damage(text)) != nil {
			return
		}
	}
	if m.IntN(2) == 0 {
		conn.Read(ctx)
	}
}

func (m *randomClient) tls(ctx context.Context) {
	conn, ok := m.dial(ctx, m.v.servers[0].ClientAddr)
	if !ok {
		return
	}
	defer conn.Close()
	if m.IntN(2) == 0 {
		conn.Write(append([]byte{0x16, 3, 1}, m.noise(500)...))
		return
	}
	secured := tls.Client(conn, &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"h2", "http/1.1"}[m.IntN(2):]})
	if secured.HandshakeContext(ctx) == nil {
		secured.Write(m.damage([]byte(http2.ClientPreface)))
		conn.Write(m.noise(100)) // in clear text, in the middle of it
	}
}

func (m *randomClient) peer(ctx context.Context) {
	conn, ok := m.dial(ctx, m.v.servers[0].PeerAddr)
	if !ok {
		return
	}
	defer conn.Close()
	h := m.claim
	h.channel, h.from, h.attempt = byte(1+m.IntN(4)), 1+m.Uint64N(20), m.Uint64()
	if m.IntN(4) == 0 {
		conn.Write(m.damage(h.encode()))
		return
	}
	conn.Write(h.encode())
	if _, err := readHello(conn); err != nil {
		return
	}
	p := &forgedPeer{conn: conn, hello: h}
	for range 1 + m.IntN(5) {
		message := &raftpb.Message{
			Type: raftpb.MessageType(m.IntN(24)).Enum(), From: &h.from, To: &h.to, Term: proto.Uint64(uint64(m.number())),
			Index: proto.Uint64(uint64(m.number())), LogTerm: proto.Uint64(uint64(m.IntN(4))), Commit: proto.Uint64(uint64(m.number())),
			Reject: proto.Bool(m.IntN(2) == 0), Context: m.noise(10),
		}
		for range m.IntN(3) {
			message.Entries = append(message.Entries, &raftpb.Entry{
				Type: raftpb.EntryType(m.IntN(4)).Enum(), Term: message.Term, Index: proto.Uint64(uint64(m.number())), Data: m.damage(batch(m.noise(30))),
			})
		}
		b, err := proto.Marshal(message)
		if err != nil || p.frame([]byte{frameMessage, frameMessage, frameSnapshot, frameChunk, frameCall, byte(m.IntN(14))}[m.IntN(6)], m.damage(b)) != nil {
			return
		}
	}
}
