package peer

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// PROTOCOL.md defines the frames.
const (
	frameHeaderBytes = 20
	keptBytes        = 1 << 20 // a larger buffer is not kept for the next frame
	readBufferBytes  = 64 << 10
)

type frameType uint8

const (
	frameMessage       frameType = 1
	framePing          frameType = 2
	framePong          frameType = 3
	frameAlive         frameType = 4
	frameBye           frameType = 5
	frameSnapshot      frameType = 6
	frameChunk         frameType = 7
	frameSnapshotEnd   frameType = 8
	frameSnapshotTaken frameType = 9
	frameCall          frameType = 10
	frameResponse      frameType = 11
	frameCancel        frameType = 12
	frameCallback      frameType = 13
	frameSnapshotPart  frameType = 14

	frameCompressedChunk frameType = 15
)

var (
	castagnoli = crc32.MakeTable(crc32.Castagnoli)

	errFrame    = errors.New("damaged frame")
	errTooLarge = errors.New("frame too large")
)

// frameWriter collects the frames of one direction of a connection, to write
// them together.
type frameWriter struct {
	channel Channel
	number  uint32 // sequence number of the next frame
	buf     []byte
	at      int // start of the open frame
}

// open starts a frame. Everything appended to buf until close is its payload.
func (w *frameWriter) open() {
	var head [frameHeaderBytes]byte
	w.at = len(w.buf)
	w.buf = append(w.buf, head[:]...)
}

func (w *frameWriter) close(t frameType) {
	head, payload := w.buf[w.at:w.at+frameHeaderBytes], w.buf[w.at+frameHeaderBytes:]
	binary.BigEndian.PutUint32(head[0:], uint32(len(payload)))
	head[4], head[5] = uint8(t), uint8(w.channel)
	binary.BigEndian.PutUint32(head[8:], w.number)
	binary.BigEndian.PutUint32(head[12:], crc32.Checksum(payload, castagnoli))
	binary.BigEndian.PutUint32(head[16:], crc32.Checksum(head[:16], castagnoli))
	w.number++
}

// addMessage adds a frame with a raft message of at most limit bytes.
func (w *frameWriter) addMessage(m *pb.Message, limit int) error {
	w.open()
	b, err := proto.MarshalOptions{}.MarshalAppend(w.buf, m)
	if size := len(b) - len(w.buf); err == nil && size > limit {
		err = fmt.Errorf("%w: %d bytes", errTooLarge, size)
	}
	if err != nil {
		w.abandon()
		return err
	}
	w.buf = b[:len(w.buf)+len(withoutEnds(b[len(w.buf):]))] // they would make up a third of most messages
	w.close(frameMessage)
	return nil
}

// withoutEnds removes To and From from an encoded message, in place, if they follow its Type as usual.
func withoutEnds(b []byte) []byte {
	const typeField, toField, fromField = 1, 2, 3
	var ends [fromField + 1]int // end offsets, by field number
	for want := protowire.Number(typeField); want <= fromField; want++ {
		number, _, n := protowire.ConsumeField(b[ends[want-1]:])
		if number != want {
			return b
		}
		ends[want] = ends[want-1] + n
	}
	return slices.Delete(b, ends[typeField], ends[fromField])
}

// abandon removes the open frame.
func (w *frameWriter) abandon() { w.buf = w.buf[:w.at] }

// written empties the buffer.
func (w *frameWriter) written() {
	if w.buf = w.buf[:0]; cap(w.buf) > keptBytes {
		w.buf = nil
	}
}

// frameReader reads the frames of one direction of a connection. It verifies a
// header before it uses the length in it. Frame numbers reveal frames that were
// lost, repeated or reordered.
type frameReader struct {
	r       *bufio.Reader
	channel Channel
	max     int    // maximum payload size in bytes
	number  uint32 // sequence number of the next frame
	buf     []byte
}

func newFrameReader(r io.Reader, channel Channel, max int) *frameReader {
	return &frameReader{r: bufio.NewReaderSize(r, readBufferBytes), channel: channel, max: max}
}

// next returns the type and payload of the next frame. The payload is valid
// until the next call. The error is io.EOF only between two frames.
func (f *frameReader) next() (frameType, []byte, error) {
	head, err := f.r.Peek(frameHeaderBytes)
	if err != nil {
		if errors.Is(err, io.EOF) && len(head) > 0 {
			err = io.ErrUnexpectedEOF
		}
		return 0, nil, err
	}
	if binary.BigEndian.Uint32(head[16:]) != crc32.Checksum(head[:16], castagnoli) {
		return 0, nil, fmt.Errorf("header of frame %d: %w", f.number, errFrame)
	}
	length, t := binary.BigEndian.Uint32(head[0:]), frameType(head[4])
	if Channel(head[5]) != f.channel || head[6] != 0 || head[7] != 0 || binary.BigEndian.Uint32(head[8:]) != f.number {
		return 0, nil, fmt.Errorf("frame %d is out of place: %w", f.number, errFrame)
	}
	if uint64(length) > uint64(f.max) {
		return 0, nil, fmt.Errorf("frame %d of %d bytes: %w", f.number, length, errTooLarge)
	}
	want := binary.BigEndian.Uint32(head[12:])
	f.r.Discard(frameHeaderBytes)

	payload, err := f.payload(int(length))
	if err != nil {
		if errors.Is(err, io.EOF) {
			err = io.ErrUnexpectedEOF
		}
		return 0, nil, err
	}
	if crc32.Checksum(payload, castagnoli) != want {
		return 0, nil, fmt.Errorf("payload of frame %d: %w", f.number, errFrame)
	}
	f.number++
	return t, payload, nil
}

// payload reads n bytes. It allocates memory as they arrive, because the announced length is not trusted.
func (f *frameReader) payload(n int) ([]byte, error) {
	if cap(f.buf) > keptBytes {
		f.buf = nil
	}
	f.buf = f.buf[:0]
	for len(f.buf) < n {
		step := min(n-len(f.buf), max(len(f.buf), readBufferBytes))
		at := len(f.buf)
		if cap(f.buf) < at+step {
			grown := make([]byte, at, at+step)
			copy(grown, f.buf)
			f.buf = grown
		}
		f.buf = f.buf[:at+step]
		if _, err := io.ReadFull(f.r, f.buf[at:]); err != nil {
			return nil, err
		}
	}
	return f.buf, nil
}

func unexpectedFrame(t frameType) error {
	return fmt.Errorf("peer: frame of type %d: %w", t, errFrame)
}
