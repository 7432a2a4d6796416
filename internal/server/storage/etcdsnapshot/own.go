package etcdsnapshot

import (
	"bytes"
	"errors"
	"iter"

	"github.com/kvorum/kvorum/internal/backup/etcdfile"
)

// ownRows reads ownBucket. Its notes are in the order of the changes that they belong to.
type ownRows struct {
	guests map[string]bool // names of roles

	next       func() (key, note []byte, ok bool)
	stop       func()
	key, value []byte // the next note; key is nil at the end
	failed     error
}

var errStopped = errors.New("stopped")

// readOwn reads everything up to the first note.
func readOwn(f *etcdfile.File) (*ownRows, error) {
	if err := checkFormat(f); err != nil {
		return nil, err
	}
	o := &ownRows{guests: map[string]bool{}}
	o.next, o.stop = iter.Pull2(func(yield func(key, value []byte) bool) {
		o.failed = f.Pairs(ownBucket, func(key, value []byte) error {
			if !yield(key, value) {
				return errStopped
			}
			return nil
		})
	})
	for {
		o.advance()
		if len(o.key) == 0 || o.key[0] != guestRow {
			break
		}
		o.guests[string(o.key[1:])] = true
	}
	if o.failed != nil {
		o.close()
		return nil, o.failed
	}
	return o, nil
}

func (o *ownRows) advance() {
	key, value, _ := o.next()
	o.key, o.value = key, value
}

// noteAt returns the note of the change with an encoded revision, or nil. It is called for
// ascending revisions. If etcd has removed the change, its note is skipped.
func (o *ownRows) noteAt(revision []byte) []byte {
	for len(o.key) > 0 {
		c := -1
		if o.key[0] == noteRow {
			c = bytes.Compare(o.key[1:], revision)
		}
		if c > 0 {
			return nil
		}
		if c == 0 {
			return o.value
		}
		o.advance()
	}
	return nil
}

func (o *ownRows) close() { o.stop() }
