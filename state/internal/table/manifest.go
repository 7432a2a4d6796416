package table

import (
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

// comparerTag is the first byte of the first record, which alone names the order of the keys.
const comparerTag = 1

// checkManifest returns an error if a record of the manifest in a folder is intact, but out of place. It leaves all other
// damage to Pebble.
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
	for number := 0; ; number++ {
		var tag [1]byte
		r, err := records.Next()
		if err == nil {
			_, err = io.ReadFull(r, tag[:])
		}
		switch {
		case errors.Is(err, io.EOF) || record.IsInvalidRecord(err):
			return nil
		case err != nil:
			return readError("cannot read "+path, err)
		case (tag[0] == comparerTag) != (number == 0):
			return fmt.Errorf("table: cannot read %s: record %d belongs elsewhere", path, number)
		}
	}
}
