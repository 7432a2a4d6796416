package rowfile

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// readerOptions returns options with which Pebble's errors contain the number of the file.
func readerOptions(fs vfs.FS, name string) (o sstable.ReaderOptions) {
	number, _ := strconv.ParseUint(strings.TrimSuffix(fs.PathBase(name), ".sst"), 10, 64)
	setNumber(&o.CacheOpts.FileNum, number)
	return o
}

// setNumber sets a field whose type is internal to Pebble.
func setNumber[N ~uint64](field *N, number uint64) { *field = N(number) }

// Verify reads all blocks of a file and verifies their checksums. It calls step with the size of each read.
func Verify(fs vfs.FS, name string, step func(bytes int)) error {
	file, err := fs.Open(name, vfs.SequentialReadsOption)
	if err != nil {
		return fmt.Errorf("rowfile: open: %w", err)
	}
	f, err := open(ReadAhead(steppedFile{file, step}), readerOptions(fs, name))
	if err != nil {
		return err
	}
	defer f.Close()
	if err := f.reader.ValidateBlockChecksums(); err != nil {
		return fmt.Errorf("rowfile: verify: %w", err)
	}
	return nil
}

type steppedFile struct {
	vfs.File
	step func(bytes int)
}

func (f steppedFile) ReadAt(p []byte, offset int64) (int, error) {
	n, err := f.File.ReadAt(p, offset)
	f.step(n)
	return n, err
}

// Change is a row, the deletion of a row, or the deletion of the rows in [Key, End).
type Change struct {
	Key, End, Value []byte
	Deleted         bool
	Sequence        uint64 // Pebble's sequence number; higher is newer
}

// Salvage calls visit for every change in the file that can be read, and lost for each block that
// cannot, in the order of the keys. Deletions of ranges come last. The bytes are valid until visit
// returns. An error means that the deleted ranges cannot be read.
func (f *File) Salvage(visit func(Change), lost func()) error {
	c := cursors.Get().(*cursor)
	defer cursors.Put(c)
	for _, b := range f.blocks {
		err := f.blockRows(c, b, func(key, value []byte, deleted bool) error {
			visit(Change{Key: key, Value: value, Deleted: deleted, Sequence: uint64(c.trailer.SeqNum())})
			return nil
		})
		if err != nil {
			lost()
		}
	}
	it, err := f.reader.NewRawRangeDelIter(context.Background(), sstable.NoFragmentTransforms, sstable.NoReadEnv)
	if err != nil || it == nil {
		return err
	}
	defer it.Close()
	span, err := it.First()
	for ; span != nil && err == nil; span, err = it.Next() {
		visit(Change{Key: span.Start, End: span.End, Deleted: true, Sequence: uint64(span.LargestSeqNum())})
	}
	return err
}
