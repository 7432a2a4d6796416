package hostile

import (
	"bytes"
	"compress/gzip"
	"context"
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

func zeros(t *testing.T, megabytes int) []byte {
	t.Helper()
	var packed bytes.Buffer
	z, err := gzip.NewWriterLevel(&packed, gzip.BestCompression)
	if err != nil {
		t.Fatal(err)
	}
	for range megabytes {
		if _, err := z.Write(make([]byte, 1<<20)); err != nil {
			t.Fatal(err)
		}
	}
	if err := z.Close(); err != nil {
		t.Fatal(err)
	}
	return packed.Bytes()
}

// TestGRPC_Compressed sends small messages that decompress to large ones: one
// far above the limit, and many just below it.
func TestGRPC_Compressed(t *testing.T) {
	testenv.Full(t)
	large, small := zeros(t, 1200), zeros(t, 1)
	for _, method := range []string{watchMethod, keepAliveMethod, putMethod} {
		t.Run(method, func(t *testing.T) {
			if method != keepAliveMethod {
				testenv.Campaign(t)
			}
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
