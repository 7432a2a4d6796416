package etcdsnapshot

import (
	"bytes"
	"errors"
	"testing"

	"github.com/kvorum/kvorum/internal/backup/etcdfile"
)

func FuzzReadLiveLeases(f *testing.F) {
	f.Add([]byte{7, 60, 1, 60})
	f.Add([]byte{7})
	f.Add(bytes.Repeat([]byte{0xff}, 11))
	f.Fuzz(func(t *testing.T, row []byte) {
		w, err := etcdfile.NewWriter([]etcdfile.Bucket{{Name: liveLeasesBucket, Pairs: func(visit visitor) error {
			return visit(make([]byte, 4), row)
		}}})
		var b bytes.Buffer
		if err == nil {
			_, err = w.WriteTo(&b)
		}
		if err != nil {
			t.Fatal(err)
		}
		file, err := etcdfile.Open(bytes.NewReader(b.Bytes()), int64(b.Len()))
		if err != nil {
			t.Fatal(err)
		}
		live, err := readLiveLeases(file)
		if err != nil && !errors.Is(err, etcdfile.ErrDamaged) || len(live) > len(row)/2 {
			t.Errorf("%d leases in %x: %v", len(live), row, err)
		}
	})
}
