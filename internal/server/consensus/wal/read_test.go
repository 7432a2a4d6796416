package wal

import (
	"fmt"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Read returns the records from any position that was not released, while the log is open.
func TestRead(t *testing.T) {
	o := testOptions(vfs.NewMem())
	read := func(from Position, most int) (got []string, err error) {
		err = Read(o, from, func(at Position, r Record) bool {
			got = append(got, fmt.Sprintf("%d:%s", at, r.Data[:8]))
			return len(got) < most
		})
		return got, err
	}
	var want []string
	for range 3 {
		l, err := Open(o, func(Position, Record) error { return nil })
		if err != nil {
			t.Fatal(err)
		}
		for i := range 60 {
			data := fmt.Sprintf("%08d%0200d", i, i)
			at, err := l.Append(Record{1, []byte(data)})
			if err != nil {
				t.Fatal(err)
			}
			want = append(want, fmt.Sprintf("%d:%s", at, data[:8]))
			from := len(want) * (i % 10) / 10
			if got, err := read(Position(from+1), 1<<30); err != nil || !slices.Equal(got, want[from:]) {
				t.Fatalf("from %d: %v, %v; expected %v", from+1, got, err, want[from:])
			}
		}
		if got, err := read(5, 3); err != nil || !slices.Equal(got, want[4:7]) {
			t.Fatal(got, err)
		}
		if err := l.Close(); err != nil {
			t.Fatal(err)
		}
	}

	l, err := Open(o, func(Position, Record) error { return nil })
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	second, ok := l.Second()
	if !ok {
		t.Fatal("there is only one segment")
	}
	if err := l.Release(second); err != nil {
		t.Fatal(err)
	}
	if got, err := read(second-1, 1); err == nil {
		t.Errorf("a released record was read: %v", got)
	}
	if got, err := read(second, 1); err != nil || !slices.Equal(got, want[second-1:second]) {
		t.Errorf("after the release: %v, %v", got, err)
	}
}
