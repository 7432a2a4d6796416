package rpc_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc/interop/grpc_testing"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// TestHeaderCache_TablesChange repeats a header block while other blocks change the table
// to which it refers.
func TestHeaderCache_TablesChange(t *testing.T) {
	s := rpc.New(rpc.Options{})
	grpc_testing.RegisterTestServiceServer(s, &service{})
	echo := func(how string) rpc.Handler {
		return func(ctx context.Context, _, out []byte, _ bool) ([]byte, rpc.Next, error) {
			name, _ := rpc.Header(ctx, "x-name")
			return append(append(out, how...), name...), rpc.Answer, nil
		}
	}
	s.Handle(unaryCall, echo("unary "))
	s.Handle(emptyCall, echo("empty "))
	w := dialFrames(t, start(t, s))
	seed := testenv.Seed(t)
	r := rand.New(rand.NewPCG(seed, 0))
	for i := range 3000 {
		id := uint32(2*i + 1)
		name := fmt.Sprint("usual ", r.IntN(3))
		switch r.IntN(40) {
		case 0:
			name = fmt.Sprint("new ", i)
		case 1: // starts to fill the table again
			w.encoder = hpack.NewEncoder(&w.block)
		}
		path, want := unaryCall, "unary "
		if r.IntN(3) == 0 {
			path, want = emptyCall, "empty "
		}
		block := w.encoded(append(grpcHeaders(path), "x-name", name)...)
		cut := len(block)
		if r.IntN(10) == 0 {
			cut = r.IntN(len(block))
		}
		w.WriteHeaders(http2.HeadersFrameParam{StreamID: id, BlockFragment: block[:cut], EndHeaders: cut == len(block)})
		if cut < len(block) {
			w.WriteContinuation(id, true, block[cut:])
		}
		w.WriteData(id, true, emptyMessage)
		got := ""
		for ended := false; !ended; {
			f, err := w.next()
			if err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
			switch f := f.(type) {
			case *http2.DataFrame:
				got += string(f.Data()[5:])
			case *http2.MetaHeadersFrame:
				if ended = f.StreamEnded(); ended && got == "" {
					t.Fatalf("seed %d: request %d: %s", seed, i, describe(f, nil))
				}
			}
		}
		if got != want+name {
			t.Fatalf("seed %d: request %d is taken for %q, not %q", seed, i, got, want+name)
		}
	}
}
