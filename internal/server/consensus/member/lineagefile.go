package member

import (
	"encoding/binary"
	"hash/crc32"
	"io"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/server/consensus/wal"
	"github.com/kvorum/kvorum/internal/system/durable"
)

// lineageFile is the file "history" in the directory of a log. It names the lineage of the log when the
// table cannot, as during a repair. Old data directories lack it.
//
// It contains the encoded lineage, and then the CRC-32C of the log's identity followed by that, little-endian. So a
// file that another member has left behind counts as missing.
type lineageFile wal.Options

func (f lineageFile) path() string { return f.FS.PathJoin(f.Dir, "history") }

func (f lineageFile) encode(l lineage.Lineage) []byte {
	b := l.Append(nil)
	sum := crc32.Checksum(slices.Concat(f.Identity[:], b), crc32.MakeTable(crc32.Castagnoli))
	return binary.LittleEndian.AppendUint32(b, sum)
}

// decode returns the zero value unless b is intact.
func (f lineageFile) decode(b []byte) lineage.Lineage {
	l, err := lineage.Parse(b[:max(len(b)-crc32.Size, 0)])
	if err != nil || !slices.Equal(f.encode(l), b) {
		return lineage.Lineage{}
	}
	return l
}

// read returns the zero value if the file is missing or damaged.
func (f lineageFile) read() lineage.Lineage {
	file, err := f.FS.Open(f.path())
	if err != nil {
		return lineage.Lineage{}
	}
	defer file.Close()
	b, _ := io.ReadAll(io.LimitReader(file, 64<<10)) // decode rejects a partial read
	return f.decode(b)
}

// write replaces the file durably.
func (f lineageFile) write(l lineage.Lineage) error {
	temp := f.path() + ".new"
	file, err := f.FS.Create(temp, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = file.Write(f.encode(l))
	return durable.ReplaceIn(f.FS, file, temp, f.path(), err)
}

// storeLineage updates the lineage file. The member does not need it to run, so a failure is only logged.
func (i *identity) storeLineage() {
	l := i.view().Lineage
	if l.ID.IsZero() || i.file.read().ID == l.ID {
		return
	}
	if err := i.file.write(l); err != nil {
		i.log.Warn("could not store the history ID with the log; the next start tries again", "error", err)
	}
}
