package etcdsnapshot

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"github.com/kvorum/kvorum/internal/backup/etcdfile"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

const (
	authorsBucket = "kvorumAuthors" // first revision, 8 bytes -> flags 1 | user
	stampsBucket  = "kvorumStamps"  // last revision, 8 bytes -> milliseconds since 1970, 8 bytes

	expiredFlag = 1
)

// Format is the format of kvorum's own buckets. It is raised when an earlier version would
// misread them, and not for additions that it may ignore. Files without a number have format 1.
const Format = 2

var formatKey = []byte("format") // in etcdfile.FormatBucket; the value has 4 bytes

// FormatError is the format of a file that only newer versions can read.
type FormatError uint32

func (e FormatError) Error() string {
	return fmt.Sprintf("the file has format %d, written by a newer version; this one reads up to %d: install the newer version", uint32(e), Format)
}

func (c *content) format(visit visitor) error {
	if err := visit(formatKey, binary.BigEndian.AppendUint32(nil, Format)); err != nil {
		return err
	}
	if l := c.snapshot.Lineage; !l.ID.IsZero() {
		if err := visit(etcdfile.LineageKey, l.Append(nil)); err != nil {
			return err
		}
	}
	if err := visit(etcdfile.StateFormatKey, binary.BigEndian.AppendUint32(nil, c.snapshot.Format)); err != nil {
		return err
	}
	if omitsTime(c.ctx) {
		return nil
	}
	return visit(etcdfile.TakenKey, millis(c.taken))
}

func checkFormat(f *etcdfile.File) error {
	return f.Pairs(etcdfile.FormatBucket, func(key, value []byte) error {
		if string(key) != string(formatKey) {
			return nil
		}
		if len(value) != 4 {
			return fmt.Errorf("%w: the format has %d bytes", etcdfile.ErrDamaged, len(value))
		}
		if format := binary.BigEndian.Uint32(value); format > Format {
			return FormatError(format)
		}
		return nil
	})
}

// stamps yields when the revisions were made. The leader may not have recorded that yet for those of
// the last second.
func (c *content) stamps(visit visitor) error {
	row := func(until state.Revision, time int64) error {
		return visit(binary.BigEndian.AppendUint64(nil, uint64(until)), binary.BigEndian.AppendUint64(nil, uint64(time)))
	}
	var failed error
	err := c.snapshot.Times(c.after, func(until state.Revision, time int64) bool {
		failed = row(until, time)
		return failed == nil
	})
	return errors.Join(err, failed)
}

func (c *content) authors(visit visitor) error {
	var failed error
	err := c.snapshot.Authors(c.after, func(since state.Revision, a state.Author) bool {
		flags := byte(0)
		if a.Expired {
			flags = expiredFlag
		}
		failed = visit(binary.BigEndian.AppendUint64(nil, uint64(since)), append([]byte{flags}, a.User...))
		return failed == nil
	})
	return errors.Join(err, failed)
}

// HistoryTarget is a Target that also receives when and by whom revisions were made, after the
// changes. A state.Loader is one, and describes the methods.
type HistoryTarget interface {
	SetTime(until state.Revision, time int64) error
	SetAuthor(since state.Revision, a state.Author) error
}

// loadHistory passes when and by whom the revisions in (after, to] were made.
func loadHistory(f *etcdfile.File, l HistoryTarget, after, to state.Revision) error {
	// Keep earlier revisions that have no timestamp from inheriting that of the next revision.
	if err := l.SetTime(after, 0); err != nil {
		return err
	}
	err := f.Pairs(stampsBucket, func(key, value []byte) error {
		if len(key) != 8 || len(value) != 8 {
			return fmt.Errorf("%w: time of revision %x", etcdfile.ErrDamaged, key)
		}
		until := state.Revision(binary.BigEndian.Uint64(key))
		if until <= after {
			return nil
		}
		if err := l.SetTime(min(until, to), int64(binary.BigEndian.Uint64(value))); err != nil {
			return err
		}
		if until >= to {
			return errStopped
		}
		return nil
	})
	if err != nil && !errors.Is(err, errStopped) {
		return err
	}

	known := false
	err = f.Pairs(authorsBucket, func(key, value []byte) error {
		if len(key) != 8 || len(value) == 0 {
			return fmt.Errorf("%w: author of revision %x", etcdfile.ErrDamaged, key)
		}
		since := state.Revision(binary.BigEndian.Uint64(key))
		if since > to {
			return errStopped
		}
		known = true
		return l.SetAuthor(max(since, after+1), state.Author{User: string(value[1:]), Expired: value[0]&expiredFlag != 0})
	})
	if err != nil && !errors.Is(err, errStopped) {
		return err
	}
	if !known && after < math.MaxInt64 {
		return l.SetAuthor(after+1, state.Author{})
	}
	return nil
}
