package peer

import (
	"fmt"

	"github.com/klauspost/compress/s2"
)

// Each chunk of a snapshot is compressed on its own, when it is sent. Offsets and the checksum therefore refer to the
// uncompressed data, and a transfer can continue at any chunk without the state of a decoder.

// compressor compresses chunks. The zero value is ready for use.
type compressor struct{ buf []byte }

// frame returns the type and payload of the frame for a chunk. The payload is valid until the next call.
func (c *compressor) frame(chunk []byte) (frameType, []byte) {
	if c.buf == nil {
		c.buf = make([]byte, s2.MaxEncodedLen(chunkBytes))
	}
	//lint:ignore SA1019 S2 is part of the peer protocol.
	compressed := s2.Encode(c.buf, chunk)
	if len(compressed) > len(chunk)-len(chunk)/16 { // Encrypted values, for example: spare the receiver a useless pass.
		return frameChunk, chunk
	}
	return frameCompressedChunk, compressed
}

// decompressor decompresses chunks. The zero value is ready for use.
type decompressor struct{ buf []byte }

// chunk returns the data of a compressed chunk, which is valid until the next call.
func (d *decompressor) chunk(payload []byte) ([]byte, error) {
	// The decoder allocates the announced size, up to 4 GiB, so check that first.
	size, err := s2.DecodedLen(payload)
	if err != nil || size > chunkBytes {
		return nil, fmt.Errorf("peer: size of a compressed chunk: %w", errFrame)
	}
	if d.buf == nil {
		d.buf = make([]byte, chunkBytes)
	}
	data, err := s2.Decode(d.buf, payload)
	if err != nil {
		return nil, fmt.Errorf("peer: compressed chunk: %w", errFrame)
	}
	return data, nil
}
