package peer

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"testing"

	"github.com/klauspost/compress/s2"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/kvorum/kvorum/internal/server/storage/staging"
)

func TestSnapshot_IsCompressedAndContinues(t *testing.T) {
	virtual(t, func(t *testing.T, w network) {
		const size, cuts = 8<<20 + 17, 3
		data := pattern(size)
		for at := 1 << 20; at+4096 <= size; at += 4096 { // the first chunks remain incompressible
			clear(data[at : at+3072])
		}
		a, b := w.start(1, func(o *Options) {
			o.WriteSnapshot = func(_ context.Context, _ uint64, w io.Writer) (*pb.SnapshotMetadata, error) {
				_, err := w.Write(data)
				return metadata(70), err
			}
		}), w.start(2)
		x := behind(t, a, b)
		connected(t, a, b)
		left := x.cutSnapshots(cuts, 600<<10)
		sendUntilTaken(a, b)
		b.next()
		got, err := os.ReadFile(<-b.files)
		must(t, err)
		if !bytes.Equal(got, data) || left() > 0 {
			t.Errorf("the data differs, or %d connections were not cut", left())
		}
		if received := b.p.metrics.receivedBytes.With("1").Value(); received > size/2 {
			t.Errorf("the member received %d bytes for a snapshot of %d", received, size)
		}
	})
}

func TestSnapshot_HasFilesOnlyIfAccepted(t *testing.T) {
	virtual(t, func(t *testing.T, w network) {
		const part = 2<<20 + 17
		data := bytes.Repeat([]byte("abc"), part)
		for _, accepted := range []bool{false, true} {
			a, b := w.start(1, func(o *Options) {
				o.WriteSnapshot = func(_ context.Context, _ uint64, w io.Writer) (*pb.SnapshotMetadata, error) {
					for i, to := range []io.Writer{w, cmp.Or(w.(staging.Transfer).Files(), w), w} {
						if _, err := to.Write(data[i*part:][:part]); err != nil {
							return nil, err
						}
					}
					return metadata(70), nil
				}
			}), w.start(2)
			b.p.mu.Lock()
			b.p.acceptsFiles = accepted
			b.p.mu.Unlock()
			x := behind(t, a, b)
			connected(t, a, b)
			left := x.cutSnapshots(1, 600<<10) // only uncompressed data is that long
			sendUntilTaken(a, b)
			b.next()
			got, err := os.ReadFile(<-b.files)
			must(t, err)
			if wasCut := left() == 0; !bytes.Equal(got, data) || accepted && !wasCut {
				t.Errorf("files accepted: %t: the data differs, or the connection was not cut", accepted)
			}
			if received := b.p.metrics.receivedBytes.With("1").Value(); (received > part/2) != accepted {
				t.Errorf("files accepted: %t: the member received %d bytes", accepted, received)
			}
		}
	})
}

func TestDecompressor_RejectsOversizedChunks(t *testing.T) {
	//lint:ignore SA1019 S2 is part of the peer protocol.
	for _, payload := range [][]byte{s2.Encode(nil, make([]byte, chunkBytes+1)), binary.AppendUvarint(nil, 1<<32-1)} {
		if _, err := new(decompressor).chunk(payload); !errors.Is(err, errFrame) {
			t.Errorf("a payload of %d bytes: %v", len(payload), err)
		}
	}
}

func FuzzChunk(f *testing.F) {
	f.Add([]byte{})
	f.Add(bytes.Repeat([]byte("chunk"), 100))
	//lint:ignore SA1019 S2 is part of the peer protocol.
	f.Add(s2.Encode(nil, make([]byte, chunkBytes)))
	var c compressor
	var d decompressor
	f.Fuzz(func(t *testing.T, input []byte) {
		if data, _ := d.chunk(input); len(data) > chunkBytes {
			t.Fatalf("a chunk of %d bytes", len(data))
		}
		input = input[:min(len(input), chunkBytes)]
		kind, got := c.frame(input)
		if kind == frameCompressedChunk {
			var err error
			got, err = d.chunk(got)
			must(t, err)
		}
		if !bytes.Equal(got, input) {
			t.Fatal("the chunk has changed")
		}
	})
}
