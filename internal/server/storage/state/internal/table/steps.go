package table

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"
)

// A compaction of Pebble writes all its output before it deletes any input, and its input includes every file that
// overlaps in the next level. The deletions of one sweep are scattered over the whole history. If they were in one
// file, merging it would need space for a second copy of the table, just when the disk is full.
//
// So no new file spans more than one step: a key range whose existing files fit into the free space several times.
// That bounds automatic compactions, and Compact works through its range step by step.
const (
	stepBytesMax = 64 << 20
	stepBytesMin = 2 << 20
	stepDiskPart = 32 // A step takes at most this fraction of the disk,
	stepFreePart = 4  // and this fraction of its free space.

	fileBytesMax = 16 << 20
)

// ErrNoRoom is wrapped by a file system that rejects a write of a compaction to keep space for other writes. Only that
// compaction fails: Pebble deletes its output, and tries again later.
var ErrNoRoom = errors.New("not enough free disk space")

// stepBytes returns the size of a step on the empty disk, and with the space that is free now.
func (t *disk) stepBytes() (usual, now uint64) {
	usage, err := t.opts.FS.GetDiskUsage(t.opts.Dir)
	if err != nil || usage.TotalBytes == 0 {
		return stepBytesMax, stepBytesMax
	}
	usual = min(stepBytesMax, usage.TotalBytes/stepDiskPart)
	return max(usual, stepBytesMin), max(min(usual, usage.AvailBytes/stepFreePart), stepBytesMin)
}

// fileBytes returns the target size of files. A step cannot be smaller than one file.
func (t *disk) fileBytes() int64 {
	step, _ := t.stepBytes()
	return int64(min(fileBytesMax, step/2))
}

// stepEnd returns the exclusive end of the step that begins at a key, or nil if it is the last one.
func (t *disk) stepEnd(start []byte) []byte {
	if bytes.Compare(start, t.opts.SplitKey) < 0 {
		return t.opts.SplitKey
	}
	_, limit := t.stepBytes()
	var size uint64
	for _, f := range *t.files.list.Load() {
		if bytes.Compare(f.last, start) < 0 {
			continue
		}
		if size > 0 && size+f.size > limit && bytes.Compare(f.first, start) > 0 {
			return f.first
		}
		size += f.size
	}
	return nil
}

// spanPolicy tells Pebble where a file that begins at a key must end.
func (t *disk) spanPolicy(start []byte) (pebble.SpanPolicy, []byte, error) {
	if end := requestsFileEnd(start); end != nil && bytes.Compare(end, t.opts.SplitKey) < 0 {
		return pebble.SpanPolicy{}, end, nil
	}
	return pebble.SpanPolicy{}, t.stepEnd(start), nil
}

// requestsFileEnd returns where a file must end because of the rows of Requests, or nil. Their keys are offsets in a
// queue of several megabytes, of which a flush changes only the two ends. In one file, or together with the rows before
// them, all of them would be rewritten after each flush.
func requestsFileEnd(start []byte) []byte {
	const spanBytes = 256 << 10
	switch first := []byte{Requests, 0}; {
	case bytes.Compare(start, []byte{Local}) < 0:
		return nil // the file of a scrub, which has to overlap all others; see diskScrub.unusedKeys
	case bytes.Compare(start, first) < 0:
		return first
	case start[0] == Requests && len(start) == 1+8:
		span := binary.BigEndian.Uint64(start[1:]) / spanBytes
		return binary.BigEndian.AppendUint64([]byte{Requests}, (span+1)*spanBytes)
	}
	return nil
}

func (t *disk) Compact(ctx Canceler, from, to []byte) error {
	if err := t.acquire(); err != nil {
		return err
	}
	defer t.release()
	var skipped error
	for from != nil {
		last, next := to, t.stepEnd(from)
		if next == nil || bytes.Compare(next, to) >= 0 {
			next = nil
		} else {
			last = lastKeyOf(from, next)
		}
		switch err := compact(t.db.Compact, ctx, from, last); {
		case errors.Is(err, ErrNoRoom):
			skipped = err // A later step may still fit, and free space.
		case err != nil:
			return fmt.Errorf("table: compact: %w", err)
		}
		from = next
	}
	return skipped
}

// lastKeyOf converts the range [from, end) to the inclusive bound that Pebble expects, which must be above from. With
// end itself as the bound, Pebble would also compact the files of the next step.
func lastKeyOf(from, end []byte) []byte {
	last, final := end[:len(end)-1], end[len(end)-1]
	if final > 0 {
		last = append(slices.Clip(last), final-1, 0xff)
	}
	if bytes.Compare(last, from) <= 0 {
		return end
	}
	return last
}

// compact calls run with a context.Context. Its type parameter stands for that type, which this
// package must not import.
func compact[Context any](run func(Context, []byte, []byte, bool) error, ctx any, from, to []byte) error {
	c, ok := ctx.(Context)
	if !ok {
		return errors.New("not a context")
	}
	return run(c, from, to, false)
}
