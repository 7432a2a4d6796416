package table

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/record"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/atomicfs"

	"github.com/kvorum/kvorum/internal/system/durable"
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

// Tags of the fields of a record, in their order.
const (
	comparerTag     = 1 // a string that names the order of the keys; no other record has it
	logNumberTag    = 2
	nextFileTag     = 3
	lastSequenceTag = 4
	newFileTag      = 100 // level, number, size, first and last key, lowest and highest sequence number
)

// checkManifest returns the error of scanManifest.
func checkManifest(fs FS, dir string) error { return scanManifest(fs, dir, func(string, []byte) {}) }

// scanManifest calls visit for the records of the manifest in a folder. It returns an error if a record is intact but out of
// place, or if the last sequence number is lost. It leaves all other damage to Pebble.
func scanManifest(fs FS, dir string, visit func(path string, content []byte)) error {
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
		needsNext = number == 0 && parseRecord(content).listsFiles
		visit(path, content)
	}
}

// recordStart has the initial fields of a record. An absent number is 0.
type recordStart struct {
	nextFile, lastSequence uint64
	listsFiles             bool // more fields follow
}

func parseRecord(b []byte) (r recordStart) {
	for len(b) > 0 && !r.listsFiles {
		tag := b[0]
		value, size := binary.Uvarint(b[1:])
		b = b[1+max(size, 0):]
		switch tag {
		case comparerTag:
			b = b[min(value, uint64(len(b))):]
		case logNumberTag:
		case nextFileTag:
			r.nextFile = value
		case lastSequenceTag:
			r.lastSequence = value
		default:
			r.listsFiles = true
		}
	}
	return r
}

// lowestLevel is the last level of Pebble's tree.
const lowestLevel = uint64(len(pebble.Options{}.Levels) - 1)

// manifest is the manifest of a closed table, in memory.
type manifest struct {
	path    string
	records [][]byte
}

func readManifest(fs FS, dir string) (m manifest, err error) {
	err = scanManifest(fs, dir, func(path string, content []byte) { m = manifest{path, append(m.records, content)} })
	return m, err
}

// addFiles adds a record that puts files into the lowest level. They get consecutive numbers, of which it returns the first.
func (m *manifest) addFiles(files []*pebble.TableInfo) (firstNumber uint64) {
	var lastSequence uint64
	for _, content := range m.records {
		r := parseRecord(content)
		firstNumber = max(firstNumber, r.nextFile)
		lastSequence = max(lastSequence, r.lastSequence)
	}
	for _, f := range files {
		lastSequence = max(lastSequence, uint64(f.LargestSeqNum))
	}
	b := appendUvarints(nil, nextFileTag, firstNumber+uint64(len(files)), lastSequenceTag, lastSequence)
	for i, f := range files {
		b = appendUvarints(b, newFileTag, lowestLevel, firstNumber+uint64(i), f.Size)
		for _, key := range []pebble.InternalKey{f.Smallest, f.Largest} {
			encoded := make([]byte, key.Size())
			key.Encode(encoded)
			b = append(appendUvarints(b, uint64(len(encoded))), encoded...)
		}
		b = appendUvarints(b, uint64(f.SmallestSeqNum), uint64(f.LargestSeqNum))
	}
	m.records = append(m.records, b)
	return firstNumber
}

func appendUvarints(b []byte, values ...uint64) []byte {
	for _, v := range values {
		b = binary.AppendUvarint(b, v)
	}
	return b
}

// write replaces the manifest's file, and syncs its folder.
func (m *manifest) write(fs FS) error {
	temporary := m.path + ".new"
	f, err := fs.Create(temporary, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	records := record.NewWriter(f)
	for _, content := range m.records {
		if _, err = records.WriteRecord(content); err != nil {
			break
		}
	}
	return durable.ReplaceIn(fs, f, temporary, m.path, errors.Join(err, records.Close()))
}
