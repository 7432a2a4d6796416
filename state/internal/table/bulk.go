package table

import (
	"bytes"
	"fmt"
	"math"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/kvorum/kvorum/internal/format/rowfile"
)

// bulkFile is the name of the file that a bulkBatch is writing. Pebble deletes files with such names when it opens.
const bulkFile = "temporary.000000.dbtmp"

// sampleRows is the number of rows after which a bulkBatch stops collecting the heads of a file with small values.
const sampleRows = 1024

// bulkBatch writes the rows from SplitKey on to sorted files, which Pebble ingests into its lowest level. So they pass
// through neither a memtable nor a compaction. Other changes go to an ordinary batch.
type bulkBatch struct {
	diskBatch
	options *pebble.Options
	failed  error
	copies  copies

	// The current file. While it is open, its writer's goroutine owns the other fields.
	file       *rowfile.Writer // nil: none
	firstKey   []byte
	heads      []byte // encoded heads of all rows, unless noHeads is set; see appendHead
	noHeads    bool
	rows       int
	valueBytes int
}

func (t *disk) BulkBatch() Batch {
	options := t.pebbleOptions()
	options.EnsureDefaults()
	return &bulkBatch{diskBatch: diskBatch{table: t, b: t.db.NewBatch()}, options: options}
}

func (b *bulkBatch) Set(key, value []byte) {
	if splitKey := b.table.opts.SplitKey; splitKey == nil || bytes.Compare(key, splitKey) < 0 {
		b.diskBatch.Set(key, value)
		return
	}
	k, v := b.Reserve(len(key), len(value))
	copy(k, key)
	copy(v, value)
}

func (b *bulkBatch) Reserve(keyBytes, valueBytes int) (key, value []byte) {
	if b.file != nil && b.file.Full(uint64(b.options.TargetFileSizes[0])) {
		b.endFile()
	}
	if b.file == nil && b.failed == nil {
		format := b.options.MakeWriterOptions(0, pebbleFormat.MaxTableFormat())
		b.file, b.failed = rowfile.Create(b.table.opts.FS, b.table.path(bulkFile), format, b.written)
	}
	if b.failed != nil {
		return make([]byte, keyBytes), make([]byte, valueBytes)
	}
	return b.file.Reserve(keyBytes, valueBytes)
}

// written records a row of the current file.
func (b *bulkBatch) written(key, value []byte) {
	if b.rows == 0 {
		b.firstKey = bytes.Clone(key)
	}
	b.rows++
	b.valueBytes += len(value)
	head := b.table.opts.Head
	smallValues := b.rows >= sampleRows && b.valueBytes < b.rows*headsValueBytes/2
	b.noHeads = b.noHeads || head == nil || smallValues
	if !b.noHeads {
		b.heads = appendHead(b.heads, key, value, false, head)
	}
}

// endFile adds the current file to the table, or sets failed.
func (b *bulkBatch) endFile() {
	file := b.file
	b.file = nil
	err := file.Close()
	if err == nil {
		err = b.ingest()
	}
	if err != nil {
		b.failed = err
		b.removeFile()
	}
	b.resetHeads()
}

// hasHeads reports whether the heads of the current file should be saved.
func (b *bulkBatch) hasHeads() bool { return !b.noHeads && b.table.worthHeads(b.valueBytes/b.rows) }

func (b *bulkBatch) resetHeads() {
	b.heads, b.noHeads, b.rows, b.valueBytes = b.heads[:0], false, 0, 0
}

func (b *bulkBatch) ingest() error {
	t := b.table
	if err := t.acquire(); err != nil {
		return err
	}
	defer t.release()
	if err := rowfile.Ingest(t.db, t.path(bulkFile)); err != nil {
		return err
	}
	if !b.hasHeads() {
		return nil
	}
	// The heads are at hand, whereas ScanHeads would have to read the file again. No other file has these keys,
	// and Pebble rewrites only files that overlap.
	tables, err := t.tables(pebble.WithKeyRangeFilter(b.firstKey, append(slices.Clip(b.firstKey), 0)))
	if err != nil || len(tables) != 1 {
		return err
	}
	info := tables[0].TableInfo
	return t.sealHeads(t.headsPath(info), append(appendHeadsHead(nil, info), b.heads...))
}

// removeFile removes a file that Pebble has not ingested.
func (b *bulkBatch) removeFile() { _ = b.table.opts.FS.Remove(b.table.path(bulkFile)) } // or else Open does

func (b *bulkBatch) Bytes() int {
	if b.failed != nil {
		return math.MaxInt
	}
	return b.diskBatch.Bytes()
}

func (b *bulkBatch) Commit() error {
	if b.file != nil {
		b.endFile()
	}
	if b.failed != nil {
		return fmt.Errorf("table: commit: %w", b.failed)
	}
	return b.diskBatch.Commit()
}

func (b *bulkBatch) Close() {
	if b.file != nil {
		_ = b.file.Close() // its rows are not needed
		b.file = nil
		b.removeFile()
	}
	if b.copies.current != nil {
		_ = b.copies.current.Close() // it is discarded with the table
	}
	b.diskBatch.Close()
}

// ingested registers the files that Pebble has ingested.
func (t *disk) ingested(info pebble.TableIngestInfo) {
	if info.Err != nil {
		return
	}
	for _, table := range info.Tables {
		t.files.add([]pebble.TableInfo{table.TableInfo})
	}
}
