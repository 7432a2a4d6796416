//go:build process

package hostile

import (
	"bufio"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"net"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/testenv/process"
)

// These speak the protocol of the peer port as internal/server/consensus/peer/PROTOCOL.md describes it,
// without its rules.

// This file implements the protocol in internal/server/consensus/peer/PROTOCOL.md without its rules.
const magic = "\x8bkvpr\r\n\x00"

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

const (
	channelUrgent   = 1
	channelLog      = 2
	channelCalls    = 3
	channelSnapshot = 4

	reasonRemoved    = 3
	reasonSuperseded = 6

	frameMessage     = 1
	frameSnapshot    = 6
	frameChunk       = 7
	frameSnapshotEnd = 8
	frameCall        = 10
)

type hello struct {
	channel, refusal                 byte
	cluster, from, to                uint64
	incarnation, attempt, membership uint64
	version, text                    string
	addresses                        []string
}

func (h hello) encode() []byte {
	body := []byte{0, 1, 0, 1, h.channel, h.refusal}
	for _, u := range []uint64{h.cluster, h.from, h.to, h.incarnation, h.attempt, h.membership} {
		body = binary.BigEndian.AppendUint64(body, u)
	}
	for _, s := range []string{h.version, h.text} {
		body = append(append(body, byte(len(s))), s...)
	}
	body = append(body, byte(len(h.addresses)))
	for _, s := range h.addresses {
		body = append(append(body, byte(len(s))), s...)
	}
	head := binary.BigEndian.AppendUint32([]byte(magic), uint32(len(body)))
	sum := crc32.Update(crc32.Checksum(head, castagnoli), castagnoli, body)
	return append(binary.BigEndian.AppendUint32(head, sum), body...)
}

func readHello(r io.Reader) (h hello, err error) {
	head := make([]byte, len(magic)+8)
	if _, err := io.ReadFull(r, head); err != nil {
		return h, err
	}
	if string(head[:len(magic)]) != magic {
		return h, errors.New("no hello")
	}
	body := make([]byte, binary.BigEndian.Uint32(head[len(magic):]))
	if _, err := io.ReadFull(r, body); err != nil {
		return h, err
	}
	u := func(i int) uint64 { return binary.BigEndian.Uint64(body[6+8*i:]) }
	return hello{channel: body[4], refusal: body[5], cluster: u(0), from: u(1), to: u(2), incarnation: u(3), attempt: u(4), membership: u(5)}, nil
}

// forgedPeer is a connection to the peer port with a forged identity.
type forgedPeer struct {
	conn   net.Conn
	hello  hello
	frames uint32
}

// connectAs connects to the peer port of a server with the given hello. It
// returns nil if the server refuses.
func connectAs(t *testing.T, s *process.Server, h hello) *forgedPeer {
	t.Helper()
	for ; ; h.attempt++ {
		p, reason := dialPeer(t, s, h)
		if reason == reasonSuperseded && h.attempt < 100 { // the real member has connected more often
			continue
		}
		if p == nil {
			t.Logf("the peer port refuses %x: reason %d", h.from, reason)
		}
		return p
	}
}

func dialPeer(t *testing.T, s *process.Server, h hello) (_ *forgedPeer, refusal byte) {
	t.Helper()
	conn, err := net.Dial("tcp", s.PeerAddr)
	if err != nil {
		t.Logf("connect to the peer port: %v", err)
		return nil, 0
	}
	t.Cleanup(func() { conn.Close() })
	conn.SetDeadline(time.Now().Add(testTimeout))
	if _, err := conn.Write(h.encode()); err != nil {
		return nil, 0
	}
	response, err := readHello(conn)
	if err != nil || response.refusal != 0 {
		return nil, response.refusal
	}
	return &forgedPeer{conn: conn, hello: h}, 0
}

func (p *forgedPeer) frame(kind byte, payload []byte) error {
	b := binary.BigEndian.AppendUint32(nil, uint32(len(payload)))
	b = append(b, kind, p.hello.channel, 0, 0)
	b = binary.BigEndian.AppendUint32(b, p.frames)
	b = binary.BigEndian.AppendUint32(b, crc32.Checksum(payload, castagnoli))
	b = binary.BigEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
	p.frames++
	_, err := p.conn.Write(append(b, payload...))
	return err
}

// send sends a raft message with the IDs of the hello.
func (p *forgedPeer) send(t *testing.T, m *raftpb.Message) {
	t.Helper()
	m.From, m.To = &p.hello.from, &p.hello.to
	payload, err := proto.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	if err := p.frame(frameMessage, payload); err != nil {
		t.Logf("send %s: %v", m.GetType(), err)
	}
}

// finish waits until the server has read everything: it closes the connection
// after the last frame, or answers a ping that follows it.
func (p *forgedPeer) finish() {
	const framePing = 2
	if p.frame(framePing, make([]byte, 8)) == nil {
		_, _ = bufio.NewReader(p.conn).ReadByte()
	}
	p.conn.Close()
}
