package etcdfile

import (
	"bytes"
	"fmt"

	"github.com/kvorum/kvorum/internal/protocol/lineage"
)

// LineageKey is a key in FormatBucket. The value is the encoded lineage of the cluster that wrote the file.
var LineageKey = []byte("history")

// Lineage returns the history that the file belongs to. It is zero if the cluster had no history ID.
func (f *File) Lineage() (l lineage.Lineage, err error) {
	err = f.Pairs(FormatBucket, func(key, value []byte) (err error) {
		if bytes.Equal(key, LineageKey) {
			if l, err = lineage.Parse(value); err != nil {
				return fmt.Errorf("%w: %w", ErrDamaged, err)
			}
		}
		return nil
	})
	return l, err
}
