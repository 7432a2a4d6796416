//go:build process

package hostile

import (
	"bytes"
	"compress/flate"
	"compress/gzip"
	"context"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"

	"github.com/kvorum/kvorum/internal/testenv"
)

func init() { encoding.RegisterCompressor(compressed{}) }

// compressed is a gzip codec for messages that are compressed already, so that
// an attack costs the client nothing.
type compressed struct{}

func (compressed) Name() string                                 { return "gzip" }
func (compressed) Compress(w io.Writer) (io.WriteCloser, error) { return asItIs{w}, nil }
func (compressed) Decompress(r io.Reader) (io.Reader, error)    { return gzip.NewReader(r) }

type asItIs struct{ io.Writer }

func (asItIs) Close() error { return nil }

// zeros returns a gzip stream of zeros. Compressing a gigabyte takes ten seconds, so it repeats the blocks of one megabyte,
// which refer to no earlier data.
func zeros(t *testing.T, megabytes int) []byte {
	t.Helper()
	plain := make([]byte, 1<<20)
	var blocks bytes.Buffer
	z, err := flate.NewWriter(&blocks, flate.BestCompression)
	if err != nil {
		t.Fatal(err)
	}
	_, err = z.Write(plain)
	if err := errors.Join(err, z.Flush()); err != nil {
		t.Fatal(err)
	}
	const header, finalBlock = "\x1f\x8b\x08\x00\x00\x00\x00\x00\x00\xff", "\x03\x00" // RFC 1952 and 1951
	packed, sum := []byte(header), uint32(0)
	for range megabytes {
		packed, sum = append(packed, blocks.Bytes()...), crc32.Update(sum, crc32.IEEETable, plain)
	}
	packed = binary.LittleEndian.AppendUint32(append(packed, finalBlock...), sum)
	return binary.LittleEndian.AppendUint32(packed, uint32(megabytes<<20))
}

// An invalid stream would be rejected before it can do harm.
func TestZeros_AreValidGzip(t *testing.T) {
	var plain []byte
	z, err := gzip.NewReader(bytes.NewReader(zeros(t, 3)))
	if err == nil {
		plain, err = io.ReadAll(z)
	}
	if err != nil || !bytes.Equal(plain, make([]byte, 3<<20)) {
		t.Errorf("got %d bytes: %v", len(plain), err)
	}
}

// TestGRPC_Compressed sends small messages that decompress to large ones: one
// far above the limit, and many just below it.
func TestGRPC_Compressed(t *testing.T) {
	testenv.Campaign(t)
	large, small := zeros(t, 1200), zeros(t, 1)
	for _, method := range []string{watchMethod, keepAliveMethod, putMethod} {
		t.Run(method, func(t *testing.T) {
			v := start(t, options{})
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			defer cancel()
			send := func(conn *grpc.ClientConn, message []byte, times int) {
				stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}, method,
					grpc.ForceCodec(rawCodec{}), grpc.UseCompressor("gzip"))
				for range times {
					if err == nil {
						err = stream.SendMsg(&raw{message})
					}
				}
				if err == nil {
					err = stream.CloseSend()
				}
				if err == nil {
					err = stream.RecvMsg(&raw{})
				}
				if times > 1 || len(message) == len(large) {
					t.Logf("%d times %d bytes: %v", times, len(message), err)
				}
			}
			conn := v.servers[0].Dial(t)
			send(conn, large, 1)
			send(conn, small, 300)
			var running sync.WaitGroup
			for range 300 {
				running.Go(func() { send(conn, small, 1) })
			}
			running.Wait()
			v.survives()
		})
	}
}
