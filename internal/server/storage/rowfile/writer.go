package rowfile

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/kvorum/kvorum/internal/system/fileio"
)

const (
	// chunkBytes is the size of the rows that a Writer encodes at a time, and of its writes. Pebble's own writes
	// of 4 KiB take the kernel four times as long.
	chunkBytes = 256 << 10

	// writeBackBytes is the interval at which a Writer starts the write-back, which keeps its final sync short.
	writeBackBytes = 1 << 20
)

// Writer writes a file that Pebble can ingest. It encodes and writes one chunk of rows in the background while the
// caller fills the next. Its methods must not be called concurrently, and the last one must be Close.
type Writer struct {
	filling *pebble.Batch // the next chunk
	bytes   uint64        // size of the file before the chunk in progress
	err     error         // first error among the finished chunks
	worker  fileio.WriteBehind

	// Owned by the worker while it runs.
	chunk *pebble.Batch
	table *sstable.Writer
	visit func(key, value []byte)
}

// Create creates a file. The Writer calls visit for each row, on another goroutine and before Close returns.
func Create(fs vfs.FS, name string, o sstable.WriterOptions, visit func(key, value []byte)) (*Writer, error) {
	file, err := CreateSyncing(fs, name)
	if err != nil {
		return nil, err
	}
	table := sstable.NewWriter(writable{file, bufio.NewWriterSize(file, chunkBytes)}, o)
	return &Writer{filling: new(pebble.Batch), chunk: new(pebble.Batch), table: table, visit: visit}, nil
}

// CreateSyncing creates an empty file that starts its write-back as it grows.
func CreateSyncing(fs vfs.FS, name string) (vfs.File, error) {
	file, err := fs.Create(name, vfs.WriteCategoryUnspecified)
	if err != nil {
		return nil, fmt.Errorf("rowfile: create: %w", err)
	}
	return vfs.NewSyncingFile(file, vfs.SyncingFileOptions{BytesPerSync: writeBackBytes}), nil
}

// Reserve adds a row, and returns its key and value for the caller to fill in before the next call. Keys must ascend.
func (w *Writer) Reserve(keyBytes, valueBytes int) (key, value []byte) {
	if w.filling.Len() >= chunkBytes {
		w.startChunk()
	}
	op := w.filling.SetDeferred(keyBytes, valueBytes)
	return op.Key, op.Value
}

// startChunk waits for the chunk in progress, and starts to write the next one.
func (w *Writer) startChunk() {
	w.err = w.worker.Wait()
	w.filling, w.chunk = w.chunk, w.filling
	w.filling.Reset()
	if w.err == nil {
		w.bytes = w.table.Raw().EstimatedSize()
		w.worker.Start(w.writeChunk)
	}
}

func (w *Writer) writeChunk() error {
	for rows := w.chunk.Reader(); ; {
		_, key, value, ok, err := rows.Next()
		if !ok {
			return err
		}
		if err := w.table.Set(key, value); err != nil {
			return err
		}
		w.visit(key, value)
	}
}

// Full reports whether the file has reached about this size, or cannot grow because of an error, which Close returns.
func (w *Writer) Full(bytes uint64) bool { return w.bytes >= bytes || w.err != nil }

// Close writes the remaining rows, and syncs and closes the file.
func (w *Writer) Close() error {
	w.startChunk()
	if err := cmp.Or(w.worker.Wait(), w.table.Close()); err != nil {
		return fmt.Errorf("rowfile: write: %w", err)
	}
	return nil
}

// Ingest moves a file that a Writer has closed into a database.
func Ingest(db *pebble.DB, name string) error {
	if err := db.Ingest(context.Background(), []string{name}); err != nil {
		return fmt.Errorf("rowfile: ingest: %w", err)
	}
	return nil
}

// writable is the destination of an sstable.Writer.
type writable struct {
	file   vfs.File
	buffer *bufio.Writer
}

func (w writable) Write(p []byte) error {
	_, err := w.buffer.Write(p)
	return err
}

func (w writable) Finish() error {
	err := w.buffer.Flush()
	if err == nil {
		err = w.file.Sync()
	}
	return errors.Join(err, w.file.Close())
}

func (w writable) Abort() { _ = w.file.Close() } // the writer reports the error that caused this
