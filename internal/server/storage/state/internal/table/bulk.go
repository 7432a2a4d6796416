package table

import (
	"bytes"
	"fmt"
	"math"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/kvorum/kvorum/internal/server/storage/rowfile"
)

// bulkFile is the name of the file that a bulkBatch is writing. Pebble deletes files with such names when it opens.
const bulkFile = "temporary.000000.dbtmp"

// sampleRows is the number of rows after which a headsCollector stops collecting the heads of a file with small values.
const sampleRows = 1024

// bulkBatch writes the rows from SplitKey on to sorted files, which Pebble ingests into its lowest level. So they pass
// through neither a memtable nor a compaction. Other changes go to an ordinary batch.
type bulkBatch struct {
	diskBatch
	options *pebble.Options
	failed  error
	copies  copies

	file *rowfile.Writer // the current file; nil: none
	seen headsCollector  // of that file; while it is open, its writer's goroutine owns this
}

// headsCollector collects the heads of a file from its rows.
type headsCollector struct {
	table      *disk
	firstKey   []byte
	heads      []byte // encoded heads of all rows, unless noHeads is set; see appendHead
	noHeads    bool
	rows       int
	valueBytes int
}

func (h *headsCollector) add(key, value []byte) {
	if h.rows == 0 {
		h.firstKey = bytes.Clone(key)
	}
	h.rows++
	h.valueBytes += len(value)
	head := h.table.opts.Head
	smallValues := h.rows >= sampleRows && h.valueBytes < h.rows*headsValueBytes/2
	h.noHeads = h.noHeads || head == nil || smallValues
	if !h.noHeads {
		h.heads = appendHead(h.heads, key, value, false, head)
	}
}

func (h *headsCollector) worthSaving() bool {
	return !h.noHeads && h.table.worthHeads(h.valueBytes/h.rows)
}

func (h *headsCollector) save(path string, info pebble.TableInfo) error {
	return h.table.sealHeads(path, append(appendHeadsHead(nil, info), h.heads...))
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
		b.seen = headsCollector{table: b.table, heads: b.seen.heads[:0]}
		format := b.options.MakeWriterOptions(0, pebbleFormat.MaxTableFormat())
		b.file, b.failed = rowfile.Create(b.table.opts.FS, b.table.path(bulkFile), format, b.seen.add)
	}
	if b.failed != nil {
		return make([]byte, keyBytes), make([]byte, valueBytes)
	}
	return b.file.Reserve(keyBytes, valueBytes)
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
	if !b.seen.worthSaving() {
		return nil
	}
	// The heads are at hand, whereas ScanHeads would have to read the file again. No other file has these keys,
	// and Pebble rewrites only files that overlap.
	tables, err := t.tables(pebble.WithKeyRangeFilter(b.seen.firstKey, append(slices.Clip(b.seen.firstKey), 0)))
	if err != nil || len(tables) != 1 {
		return err
	}
	info := tables[0].TableInfo
	return b.seen.save(t.headsPath(info), info)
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
	_ = b.copies.wait() // the files are not needed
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
