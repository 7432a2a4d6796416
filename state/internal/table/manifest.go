package table

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/cockroachdb/pebble/v2/record"
	"github.com/cockroachdb/pebble/v2/vfs/atomicfs"
)

// Pebble's manifest lists the files of a table. Its first record has all files at one time, and each later one has the
// changes of a flush or a compaction. Pebble takes a damaged record for the end. The table then has an earlier state,
// which the log either continues or shows to be too old.
//
// But the checksum of a record does not cover its position. If a misdirected write replaces the first record by a later
// one, Pebble opens a table with only the files of one flush. That table has a recent applied index, so nothing else
// would show that most rows are missing.
//
// Nor is the first record complete by itself: only later ones have the last sequence number. Without it, Pebble hides
// stored rows as too new, and lets old values shadow new ones. Pebble syncs the second record before it uses a manifest
// that lists files, so a crash never leaves the first one alone.

// Tags of the fields with which the first record begins. Its files follow.
const (
	comparerTag     = 1 // a string that names the order of the keys; no other record has it
	logNumberTag    = 2
	nextFileTag     = 3
	lastSequenceTag = 4
)

// checkManifest returns an error if a record of the manifest in a folder is intact but out of place, or if the last
// sequence number is lost. It leaves all other damage to Pebble.
func checkManifest(fs FS, dir string) error {
	name, err := atomicfs.ReadMarker(fs, dir, "manifest")
	if err != nil {
		return fmt.Errorf("table: read marker: %w", err)
	}
	path := fs.PathJoin(dir, name)
	f, err := fs.Open(path)
	if err != nil {
		return readError("cannot read "+path, err)
	}
	defer f.Close()
	records := record.NewReader(f, 0)
	needsNext := false
	for number := 0; ; number++ {
		var content []byte
		r, err := records.Next()
		if err == nil {
			content, err = io.ReadAll(r)
		}
		ended := errors.Is(err, io.EOF) || record.IsInvalidRecord(err) || (err == nil && len(content) == 0)
		switch {
		case ended && needsNext:
			return fmt.Errorf("table: cannot read %s: record %d is missing or damaged", path, number)
		case ended:
			return nil
		case err != nil:
			return readError("cannot read "+path, err)
		case (content[0] == comparerTag) != (number == 0):
			return fmt.Errorf("table: cannot read %s: record %d belongs elsewhere", path, number)
		}
		needsNext = number == 0 && listsFiles(content)
	}
}

// listsFiles reports whether the first record of a manifest has more than its initial fields.
func listsFiles(b []byte) bool {
	for len(b) > 0 {
		value, size := binary.Uvarint(b[1:])
		rest := b[1+max(size, 0):]
		switch b[0] {
		case comparerTag:
			b = rest[min(value, uint64(len(rest))):]
		case logNumberTag, nextFileTag, lastSequenceTag:
			b = rest
		default:
			return true
		}
	}
	return false
}
