package etcdfile

import (
	"bytes"
	"encoding/binary"
	"fmt"
)

// StateFormatKey is a key in FormatBucket. The value is the data format of the cluster that wrote the file, 4 bytes.
var StateFormatKey = []byte("state")

// unrecordedFormatMax is the newest data format of the versions before 0.8.0, which do not write StateFormatKey.
const unrecordedFormatMax = 10

// StateFormat returns the data format of the cluster that wrote the file, or the newest one that it can have had. It returns 0
// for a file of etcd, or of a format without history IDs.
func (f *File) StateFormat() (format uint32, err error) {
	err = f.Pairs(FormatBucket, func(key, value []byte) error {
		switch {
		case bytes.Equal(key, LineageKey): // it precedes StateFormatKey
			format = unrecordedFormatMax
		case !bytes.Equal(key, StateFormatKey):
		case len(value) != 4:
			return fmt.Errorf("%w: the data format has %d bytes", ErrDamaged, len(value))
		default:
			format = binary.BigEndian.Uint32(value)
		}
		return nil
	})
	return format, err
}
