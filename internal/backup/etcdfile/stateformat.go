package etcdfile

import (
	"bytes"
	"encoding/binary"
	"fmt"
)

// StateFormatKey is a key in FormatBucket. The value is the data format of the cluster that wrote the file, 4 bytes.
var StateFormatKey = []byte("state")

// StateFormat returns the data format of the cluster that wrote the file, or 0 if the file does not record it.
func (f *File) StateFormat() (format uint32, err error) {
	err = f.Pairs(FormatBucket, func(key, value []byte) error {
		switch {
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
