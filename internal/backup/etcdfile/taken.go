package etcdfile

import (
	"bytes"
	"encoding/binary"
	"time"
)

// Taken returns when the data of the file was read, or zero if the file does not say.
func (f *File) Taken() (taken time.Time, err error) {
	err = f.Pairs(FormatBucket, func(key, value []byte) error {
		if bytes.Equal(key, TakenKey) && len(value) == 8 {
			taken = time.UnixMilli(int64(binary.BigEndian.Uint64(value)))
		}
		return nil
	})
	return taken, err
}
