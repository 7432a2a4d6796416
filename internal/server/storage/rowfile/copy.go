package rowfile

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// A file is plain if it has at least one row, one version of each, and no deletions. Its meaning then does not depend on
// other files, so it can be copied to another database.
var errNotPlain = errors.New("the file has deletions, unordered or repeated keys, or no rows")

// ReadPlain returns the content of a plain file of the given size, in buf if it fits. It verifies the checksums, but
// does not decompress the rows.
func ReadPlain(fs vfs.FS, name string, size int, buf []byte) ([]byte, error) {
	file, err := fs.Open(name, vfs.SequentialReadsOption)
	if err != nil {
		return nil, fmt.Errorf("rowfile: open: %w", err)
	}
	defer file.Close()
	content := slices.Grow(buf[:0], size)[:size]
	if _, err = file.ReadAt(content, 0); err == nil {
		err = verifyPlain(content)
	}
	if err != nil {
		return nil, fmt.Errorf("rowfile: read: %w", err)
	}
	return content, nil
}

func verifyPlain(content []byte) error {
	f, err := open(vfs.NewMemFile(content), sstable.ReaderOptions{})
	if err != nil {
		return err
	}
	defer f.Close()
	if err := f.checkPlain(); err != nil {
		return err
	}
	for _, b := range f.blocks {
		h := block.Handle{Offset: uint64(b.offset), Length: uint64(b.length)}
		if h.Offset+h.Length+block.TrailerLen > uint64(len(content)) {
			return fmt.Errorf("the block at %d ends after the file", h.Offset)
		}
		if err := block.ValidateChecksum(f.reader.BlockReader().ChecksumType(), content[h.Offset:], h); err != nil {
			return err
		}
	}
	return nil
}

// checkPlain examines the file's properties. Pebble keeps a second version of a row only if a snapshot pins it.
func (f *File) checkPlain() error {
	p, err := f.reader.ReadPropertiesBlock(context.Background(), nil)
	if err == nil && (len(f.blocks) == 0 || p.NumDeletions > 0 || p.SnapshotPinnedKeys > 0) {
		err = errNotPlain
	}
	return err
}

// DescribePlain calls visit for the rows of a plain file, and returns the bounds of their keys and sequence numbers.
// The bytes are valid until visit returns.
func (f *File) DescribePlain(visit func(key, value []byte)) (info pebble.TableInfo, err error) {
	c := cursors.Get().(*cursor)
	defer cursors.Put(c)
	add := func(key, value []byte, deleted bool) error {
		if deleted || bytes.Compare(key, info.Largest.UserKey) <= 0 {
			return errNotPlain
		}
		sequence := c.trailer.SeqNum()
		info.Largest = pebble.InternalKey{UserKey: append(info.Largest.UserKey[:0], key...), Trailer: c.trailer}
		if info.Smallest.UserKey == nil {
			info.Smallest, info.SmallestSeqNum = info.Largest.Clone(), sequence
		}
		info.SmallestSeqNum = min(info.SmallestSeqNum, sequence)
		info.LargestSeqNum = max(info.LargestSeqNum, sequence)
		visit(key, value)
		return nil
	}
	if err = f.checkPlain(); err == nil {
		err = f.rows(c, add)
	}
	if err == nil && info.Smallest.UserKey == nil {
		err = errNotPlain
	}
	return info, err
}
