package table

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"strings"
	"sync"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/kvorum/kvorum/internal/server/storage/rowfile"
)

// heads saves the beginnings of large values in files of their own, so that ScanHeads does not have to
// read the values. Pebble's files never change. So beside a file of rows 000123.sst there is a file
// 000123.heads, which is written by the next Flush. It contains
//
//	headsMagic 8 | size of the file of rows 8 | its newest sequence number 8 | heads | CRC-32C of all 4
//
// and each row or deletion is encoded as
//
//	size of the value + 1, or 0 for a deletion, uvarint | length uvarint | key | length uvarint | head
//
// A file of heads is only a copy. If there is none, or another one than expected, the rows are read and
// it is written again. So it is not synced, and versions that do not know it can ignore it.
type heads struct {
	mu      sync.Mutex
	missing map[string]pebble.TableInfo // by number: files that may get a file of heads

	unwritten map[string][]byte // by path: files of heads that were made while the table was read-only
}

const (
	headsMagic     = "kvheads1"
	headsHeadBytes = len(headsMagic) + 8 + 8
	headsSuffix    = ".heads"
	headsAtOnce    = 16

	// Smaller values are about as quickly read as their heads.
	headsValueBytes = 2 << 10
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// addHeads remembers new files for the next saveHeads.
func (t *disk) addHeads(tables []pebble.TableInfo) {
	t.heads.mu.Lock()
	defer t.heads.mu.Unlock()
	for _, info := range tables {
		if t.split(info) {
			t.heads.missing[info.FileNum.String()] = info
		}
	}
}

// split reports whether a file contains rows from SplitKey on.
func (t *disk) split(info pebble.TableInfo) bool {
	return t.opts.Head != nil && bytes.Compare(info.Smallest.UserKey, t.opts.SplitKey) >= 0
}

// fileName returns the name of a file of rows. Its number is a FileNum of Pebble, whose type is internal.
func fileName(number fmt.Stringer) string { return number.String() + ".sst" }

func (t *disk) path(name string) string { return t.opts.FS.PathJoin(t.opts.Dir, t.name, name) }

func (t *disk) headsPath(info pebble.TableInfo) string {
	return t.path(info.FileNum.String() + headsSuffix)
}

// takeMissing returns some of the files that may get a file of heads: a Flush must not take much longer for them.
func (h *heads) takeMissing() (some []pebble.TableInfo) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for number, info := range h.missing {
		if len(some) == headsAtOnce {
			break
		}
		some = append(some, info)
		delete(h.missing, number)
	}
	return some
}

// saveHeads writes missing files of heads. Pebble waits for mu, so it is not held meanwhile.
func (t *disk) saveHeads() error {
	for _, info := range t.heads.takeMissing() {
		name := fileName(info.FileNum)
		if _, saved := t.loadHeads(info); saved { // ScanHeads has already saved them
			continue
		}
		_, err := t.makeHeads(info, true)
		if err == nil {
			if _, err = t.opts.FS.Stat(t.path(name)); errors.Is(err, fs.ErrNotExist) { // deleted meanwhile
				t.removeHeads(info.FileNum.String())
			}
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("table: save heads of %s: %w", name, err)
		}
	}
	return nil
}

// removeHeads removes the heads of a file that Pebble has deleted.
func (t *disk) removeHeads(number string) {
	t.heads.mu.Lock()
	delete(t.heads.missing, number)
	t.heads.mu.Unlock()
	_ = t.opts.FS.Remove(t.path(number + headsSuffix)) // usually there are none; what remains is removed by the next Open
}

// cleanHeads removes heads of files that do not exist any more.
func (t *disk) cleanHeads(tables []pebble.SSTableInfo) error {
	if t.opts.ReadOnly {
		return nil
	}
	entries, err := t.opts.FS.List(t.path(""))
	if err != nil {
		return fmt.Errorf("table: list folder: %w", err)
	}
	exists := make(map[string]bool, len(tables))
	for _, info := range tables {
		exists[info.FileNum.String()] = true
	}
	for _, entry := range entries {
		if number, found := strings.CutSuffix(entry, headsSuffix); found && !exists[number] {
			if err := t.opts.FS.Remove(t.path(entry)); err != nil && !errors.Is(err, fs.ErrNotExist) { // Pebble is deleting files, too
				return fmt.Errorf("table: remove %s: %w", entry, err)
			}
		}
	}
	return nil
}

// loadHeads returns the saved heads of a file, or false if there are none.
func (t *disk) loadHeads(info pebble.TableInfo) ([]byte, bool) {
	f, err := t.opts.FS.Open(t.headsPath(info), vfs.SequentialReadsOption)
	if err != nil {
		return nil, false
	}
	defer f.Close()
	stat, err := f.Stat()
	if err != nil || stat.Size() < int64(headsHeadBytes+4) {
		return nil, false
	}
	b := make([]byte, stat.Size())
	if _, err := f.ReadAt(b, 0); err != nil {
		return nil, false
	}
	rest := len(b) - 4
	if !bytes.HasPrefix(b, appendHeadsHead(nil, info)) || crc32.Checksum(b[:rest], castagnoli) != binary.BigEndian.Uint32(b[rest:]) {
		return nil, false
	}
	return b[headsHeadBytes:rest], true
}

func appendHeadsHead(dst []byte, info pebble.TableInfo) []byte {
	dst = append(dst, headsMagic...)
	dst = binary.BigEndian.AppendUint64(dst, info.Size)
	return binary.BigEndian.AppendUint64(dst, uint64(info.LargestSeqNum))
}

// makeHeads reads the rows of a file and returns their heads. It saves them if the values are large. If
// onlyLarge is set and they are not, it does nothing.
func (t *disk) makeHeads(info pebble.TableInfo, onlyLarge bool) ([]byte, error) {
	path := t.path(fileName(info.FileNum))
	f, err := rowfile.OpenScan(t.opts.FS, path)
	if errors.Is(err, fs.ErrNotExist) { // Pebble may have deleted it
		return nil, err
	}
	if err != nil {
		return nil, t.unreadable(path, err)
	}
	defer f.Close()
	average, err := f.ValueBytes()
	if err != nil {
		return nil, t.unreadable(path, err)
	}
	large := t.worthHeads(average)
	if onlyLarge && !large {
		return nil, nil
	}
	b := appendHeadsHead(nil, info)
	err = f.Rows(func(key, value []byte, deleted bool) error {
		b = appendHead(b, key, value, deleted, t.opts.Head)
		return nil
	})
	if err != nil {
		return nil, t.unreadable(path, err)
	}
	if large {
		if err := t.sealHeads(t.headsPath(info), bytes.Clone(b)); err != nil {
			return nil, err
		}
	}
	return b[headsHeadBytes:], nil
}

// worthHeads reports whether a file whose values have this average size gets a file of heads.
func (t *disk) worthHeads(valueBytes int) bool { return valueBytes >= headsValueBytes && t.hasSpace() }

// sealHeads appends the checksum to the content of a file of heads, and writes it. It takes ownership of b.
func (t *disk) sealHeads(path string, b []byte) error {
	return t.writeHeads(path, binary.BigEndian.AppendUint32(b, crc32.Checksum(b, castagnoli)))
}

// writeHeads writes a file of heads, or leaves that to Activate.
func (t *disk) writeHeads(path string, b []byte) error {
	if t.opts.ReadOnly {
		t.heads.unwritten[path] = b
		return nil
	}
	return writeFile(t.opts.FS, path, b)
}

// hasSpace reports whether there is space for files that the table can do without. A write that fails ends the member.
func (t *disk) hasSpace() bool {
	const free = 128 << 20
	usage, err := t.opts.FS.GetDiskUsage(t.path(""))
	return err != nil || usage.AvailBytes >= free
}

func writeFile(fs FS, name string, b []byte) error {
	f, err := fs.Create(name, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = f.Write(b)
	return errors.Join(err, f.Close())
}

func appendHead(dst, key, value []byte, deleted bool, head func([]byte) int) []byte {
	size := 0
	if !deleted {
		size, value = len(value)+1, value[:head(value)]
	}
	dst = binary.AppendUvarint(dst, uint64(size))
	dst = binary.AppendUvarint(dst, uint64(len(key)))
	dst = append(dst, key...)
	dst = binary.AppendUvarint(dst, uint64(len(value)))
	return append(dst, value...)
}
