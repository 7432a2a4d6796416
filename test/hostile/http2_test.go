//go:build process

package hostile

import (
	"bytes"
	"encoding/binary"
	"io"
	"net"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/process"
)

// http2Client sends arbitrary frames, and reads responses only when read is
// called.
type http2Client struct {
	*http2.Framer
	conn    net.Conn
	headers bytes.Buffer
	encoder *hpack.Encoder
}

func dialHTTP2(t *testing.T, s *process.Server) *http2Client {
	t.Helper()
	conn, err := net.Dial("tcp", s.ClientAddr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	conn.SetDeadline(time.Now().Add(testTimeout))
	c := newHTTP2Client(conn)
	if _, err := io.WriteString(conn, http2.ClientPreface); err != nil {
		t.Fatal(err)
	}
	if err := c.WriteSettings(); err != nil {
		t.Fatal(err)
	}
	return c
}

func newHTTP2Client(conn net.Conn) *http2Client {
	c := &http2Client{Framer: http2.NewFramer(conn, conn), conn: conn}
	c.encoder = hpack.NewEncoder(&c.headers)
	return c
}

// drain discards all responses.
func (c *http2Client) drain() { go io.Copy(io.Discard, c.conn) }

// call opens a stream for a gRPC method.
func (c *http2Client) call(stream uint32, method string, more ...string) error {
	c.headers.Reset()
	fields := append([]string{
		":method", "POST", ":scheme", "http", ":path", method, ":authority", "localhost",
		"content-type", "application/grpc", "te", "trailers",
	}, more...)
	for i := 0; i < len(fields); i += 2 {
		if err := c.encoder.WriteField(hpack.HeaderField{Name: fields[i], Value: fields[i+1]}); err != nil {
			return err
		}
	}
	return c.WriteHeaders(http2.HeadersFrameParam{StreamID: stream, BlockFragment: c.headers.Bytes(), EndHeaders: true})
}

// message frames a gRPC message.
func message(t *testing.T, m proto.Message) []byte {
	t.Helper()
	b, err := proto.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	return append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(b))), b...)
}

const (
	watchMethod     = "/etcdserverpb.Watch/Watch"
	keepAliveMethod = "/etcdserverpb.Lease/LeaseKeepAlive"
	rangeMethod     = "/etcdserverpb.KV/Range"
	putMethod       = "/etcdserverpb.KV/Put"
)

// TestHTTP2_Settings changes the window of many idle streams again and again.
func TestHTTP2_Settings(t *testing.T) {
	testenv.Campaign(t)
	v := start(t, options{})
	c := dialHTTP2(t, v.servers[0])
	c.drain()
	for i := range uint32(50_000) {
		if err := c.call(2*i+1, watchMethod); err != nil {
			t.Logf("cut off at stream %d: %v", i, err)
			break
		}
	}
	before := processorTime(t, v.servers[0])
	changes := make([]http2.Setting, 2700)
	for i := range changes {
		changes[i] = http2.Setting{ID: http2.SettingInitialWindowSize, Val: 65_535 + uint32(i%2)}
	}
	for range 4 {
		if err := c.WriteSettings(changes...); err != nil {
			t.Logf("settings: %v", err)
		}
	}
	c.WritePing(false, [8]byte{})
	v.during(3 * time.Second)
	took := processorTime(t, v.servers[0]) - before
	t.Logf("64 KB of settings took %v of the processor", took)
	if took > 4*time.Second {
		t.Errorf("64 KB of settings took %v of the processor", took)
	}
	v.survives()
}

// TestHTTP2_IdleStreams opens streams and sends nothing on them.
func TestHTTP2_IdleStreams(t *testing.T) {
	testenv.Campaign(t)
	v := start(t, options{})
	v.memoryMax = heldBytesMax(t)
	for range 4 {
		c := dialHTTP2(t, v.servers[0])
		c.drain()
		for i := range uint32(50_000) {
			if err := c.call(2*i+1, watchMethod); err != nil {
				t.Logf("cut off at stream %d: %v", i, err)
				break
			}
		}
	}
	v.during(time.Second)
	v.survives()
}

// TestHTTP2_Resets requests all keys and cancels at once.
func TestHTTP2_Resets(t *testing.T) {
	testenv.Campaign(t)
	v := start(t, options{})
	v.fill(20_000)
	v.mark()
	all := message(t, &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, SortTarget: pb.RangeRequest_VALUE, SortOrder: pb.RangeRequest_DESCEND})
	for range 4 {
		c := dialHTTP2(t, v.servers[0])
		c.drain()
		for i := range uint32(5000) {
			if c.call(2*i+1, rangeMethod) != nil || c.WriteData(2*i+1, true, all) != nil || c.WriteRSTStream(2*i+1, http2.ErrCodeCancel) != nil {
				t.Logf("cut off at stream %d", i)
				break
			}
		}
	}
	v.survives()
}
