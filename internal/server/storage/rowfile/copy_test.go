package rowfile_test

import (
	"bytes"
	"errors"
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/kvorum/kvorum/internal/server/storage/rowfile"
)

// receive examines a file as the destination of a copy does, and returns its rows and bounds as text.
func receive(t testing.TB, content []byte) (string, error) {
	fs := vfs.NewMem()
	file, err := fs.Create("copy", vfs.WriteCategoryUnspecified)
	if err == nil {
		_, err = file.Write(content)
		err = errors.Join(err, file.Close())
	}
	if err != nil {
		t.Fatal(err)
	}
	f, err := rowfile.OpenScan(fs, "copy")
	if err != nil {
		return "", err
	}
	defer f.Close()
	var all []byte
	info, err := f.DescribePlain(func(key, value []byte) { all = append(append(all, key...), value...) })
	return fmt.Sprint(string(all), info.Smallest, info.Largest, info.SmallestSeqNum, info.LargestSeqNum), err
}

// A part of a valid file is replaced. The offset counts from the end, where the footer and the index are.
func FuzzReceivedFile(f *testing.F) {
	fs := vfs.NewMem()
	name := write(f, fs, 256)
	stat, err := fs.Stat(name)
	if err != nil {
		f.Fatal(err)
	}
	intact, err := rowfile.ReadPlain(fs, name, int(stat.Size()), nil)
	if err != nil {
		f.Fatal(err)
	}
	want, err := receive(f, bytes.Clone(intact))
	if err != nil {
		f.Fatal(err)
	}
	for _, offset := range []uint16{0, 1, 9, 30, 60, 200, 1000, 5000} {
		f.Add(offset, uint8(1), []byte{0xff})
		f.Add(offset, uint8(3), []byte{})
	}
	f.Fuzz(func(t *testing.T, offset uint16, removed uint8, inserted []byte) {
		from := len(intact) - int(offset)%(len(intact)+1)
		to := min(from+int(removed), len(intact))
		if got, err := receive(t, bytes.Join([][]byte{intact[:from], inserted, intact[to:]}, nil)); err == nil && got != want {
			t.Error("a file with other rows was accepted")
		}
	})
}
