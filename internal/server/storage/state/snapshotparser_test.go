package state

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"testing"

	"github.com/kvorum/kvorum/internal/server/storage/state/internal/table"
)

// parseInPieces describes what a parser finds in a snapshot that arrives in pieces of a size.
func parseInPieces(t *testing.T, snapshot []byte, size int) string {
	var found bytes.Buffer
	var last []byte
	p := snapshotParser{
		identity: func([]byte) error { return nil },
		endFrame: func() error { return nil },
		files:    recordedFiles{found: &found},
		row: func(key, value []byte) {
			if bytes.Compare(last, key) >= 0 {
				t.Fatalf("row %x after %x", key, last)
			}
			last = bytes.Clone(key)
			fmt.Fprintf(&found, "%x=%x ", key, value)
		},
	}
	for piece := range slices.Chunk(snapshot, size) {
		if _, err := p.Write(piece); err != nil {
			return fmt.Sprint(&found, err)
		}
	}
	return fmt.Sprint(&found, p.checkEnded())
}

// recordedFiles accepts every file, and describes it.
type recordedFiles struct {
	table.FileBatch
	found io.Writer
}

func (r recordedFiles) WriteFile(piece []byte) error {
	_, err := fmt.Fprintf(r.found, "%x", piece)
	return err
}

func (r recordedFiles) EndFile() error {
	_, err := io.WriteString(r.found, ". ")
	return err
}

func TestSnapshotParser_AcceptsOnlyWholeFiles(t *testing.T) {
	const rowA, rowZ, piece, end = "\x01a\x00", "\x01z\x00", "\x00\x01.", "\x00\x00"
	for rows, want := range map[string]error{
		rowA + piece + piece + end + piece + end + rowZ: nil,

		piece:                     errSnapshot,
		end:                       errSnapshot,
		piece + rowZ + end:        errSnapshot,
		rowZ + piece + end + rowA: errSnapshot,
	} {
		p := snapshotParser{number: 1, row: func(_, _ []byte) {}, endFrame: func() error { return nil }, files: recordedFiles{found: io.Discard}}
		if err := errors.Join(p.parsePayload([]byte(rows)), p.parsePayload(nil)); !errors.Is(err, want) {
			t.Errorf("%q: %v, want %v", rows, err, want)
		}
	}
}

// The input is parsed as a snapshot, and as the payload of a frame, which a fuzzer cannot give valid checksums.
func FuzzSnapshotParser(f *testing.F) {
	framed := func(rows []byte) []byte {
		var snapshot bytes.Buffer
		w := frameWriter{w: &snapshot}
		for _, payload := range [][]byte{[]byte(snapshotMagic), rows, nil} {
			w.payload = append(w.payload, payload...)
			_ = w.flush() // a Buffer does not fail
		}
		return snapshot.Bytes()
	}
	rows := []byte{1, table.Meta, 2, 'a', 'b', 2, table.History, 1, 0}
	f.Add(rows, uint8(0))
	f.Add(framed(rows), uint8(6))
	f.Add(slices.Concat(rows, []byte{0, 2, 'c', 'd', 0, 0}), uint8(2)) // with a file
	f.Fuzz(func(t *testing.T, input []byte, size uint8) {
		for _, snapshot := range [][]byte{input, framed(input)} {
			whole, pieces := parseInPieces(t, snapshot, len(snapshot)+1), parseInPieces(t, snapshot, int(size)+1)
			if whole != pieces {
				t.Errorf("at once: %s\nin pieces: %s", whole, pieces)
			}
		}
	})
}
