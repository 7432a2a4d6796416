package etcdfile

import (
	"bytes"
	"errors"
	"testing"
)

// The rows are those that versions have written, which every later one must read.
func TestStateFormat_IsZeroUnlessRecorded(t *testing.T) {
	for name, tt := range map[string]struct {
		rows [][2]string
		want uint32
		err  error
	}{
		"0.2.0":   {[][2]string{{"format", "\x00\x00\x00\x02"}}, 0, nil},
		"0.7.0":   {[][2]string{{"history", "ID"}}, 0, nil},
		"0.8.0":   {[][2]string{{"history", "ID"}, {"state", "\x00\x00\x00\x09"}}, 9, nil},
		"damaged": {[][2]string{{"state", "\x09"}}, 0, ErrDamaged},
	} {
		w, err := NewWriter([]Bucket{{Name: "kvorumFormat", Pairs: func(visit func(key, value []byte) error) (err error) {
			for _, row := range tt.rows {
				err = errors.Join(err, visit([]byte(row[0]), []byte(row[1])))
			}
			return err
		}}})
		var file bytes.Buffer
		if err == nil {
			_, err = w.WriteTo(&file)
		}
		if err != nil {
			t.Fatal(err)
		}
		f, err := Open(bytes.NewReader(file.Bytes()), int64(file.Len()))
		if err != nil {
			t.Fatal(err)
		}
		if got, err := f.StateFormat(); got != tt.want || !errors.Is(err, tt.err) {
			t.Errorf("%s: got %d and %v, want %d and %v", name, got, err, tt.want, tt.err)
		}
	}
}
