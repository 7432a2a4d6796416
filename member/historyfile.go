package member

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/kvorum/kvorum/internal/rules/lineage"
	"github.com/kvorum/kvorum/wal"
)

// historyFile is the file "history" in the directory of a log. It says which history the log belongs to when the
// table cannot, as during a repair. Versions up to 0.4.0 ignore it.
//
// It contains the encoded lineage, and then the CRC-32C of the log's identity followed by that, little-endian. So a
// file that another member has left behind counts as missing.
type historyFile wal.Options

func (f historyFile) path() string { return f.FS.PathJoin(f.Dir, "history") }

func (f historyFile) encode(l lineage.Lineage) []byte {
	b := l.Append(nil)
	sum := crc32.Checksum(slices.Concat(f.Identity[:], b), crc32.MakeTable(crc32.Castagnoli))
	return binary.LittleEndian.AppendUint32(b, sum)
}

// decode returns the zero value unless b is intact.
func (f historyFile) decode(b []byte) lineage.Lineage {
	l, err := lineage.Parse(b[:max(len(b)-crc32.Size, 0)])
	if err != nil || !slices.Equal(f.encode(l), b) {
		return lineage.Lineage{}
	}
	return l
}

// read returns the zero value if the file is missing or damaged.
func (f historyFile) read() lineage.Lineage {
	file, err := f.FS.Open(f.path())
	if err != nil {
		return lineage.Lineage{}
	}
	defer file.Close()
	b, _ := io.ReadAll(io.LimitReader(file, 64<<10)) // decode rejects a part
	return f.decode(b)
}

// write replaces the file durably.
func (f historyFile) write(l lineage.Lineage) error {
	temp := f.path() + ".new"
	file, err := f.FS.Create(temp, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = file.Write(f.encode(l))
	if err = errors.Join(err, file.Sync(), file.Close()); err == nil {
		err = f.FS.Rename(temp, f.path())
	}
	if err != nil {
		return err
	}
	dir, err := f.FS.OpenDir(f.Dir)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// storeHistory updates the history file. The member does not need it to run, so a failure is only logged.
func (m *Member) storeHistory() {
	f, l := historyFile(m.o.logOptions().WAL), m.View().Lineage
	f.FS = guardedFS{f.FS, m.storage.lost}
	if l.ID.IsZero() || f.read().ID == l.ID {
		return
	}
	if err := f.write(l); err != nil {
		m.o.Log.Warn("could not store the history ID with the log; the next start tries again", "error", err)
	}
}
