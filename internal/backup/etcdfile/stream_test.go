package etcdfile

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"testing"
)

// rowsOf returns the rows of a file.
func rowsOf(t testing.TB, file []byte) (rows [][]byte) {
	t.Helper()
	f, err := Open(bytes.NewReader(file), int64(len(file)))
	if err != nil {
		t.Fatal(err)
	}
	w, err := CopyOf(f)
	if err != nil {
		t.Fatal(err)
	}
	if err := w.WriteRows(writer(func(b []byte) { rows = append(rows, bytes.Clone(b)) })); err != nil {
		t.Fatal(err)
	}
	return rows
}

type writer func([]byte)

func (w writer) Write(b []byte) (int, error) {
	w(b)
	return len(b), nil
}

func someFile(t testing.TB, without int) []byte {
	var pairs []pair
	for i := range 5000 {
		if i != without {
			pairs = append(pairs, pair{fmt.Sprintf("%08d", i), strings.Repeat("v", i%900)})
		}
	}
	return write(t, map[string][]pair{"a": nil, "b": pairs, "c": {{"large", strings.Repeat("x", 100_000)}}, "d": nil})
}

func TestRows_ResultInTheSameFile(t *testing.T) {
	file := someFile(t, -1)
	sum := sha256.Sum256(file)
	var got bytes.Buffer
	if err := CopyRows(&got, bytes.NewReader(bytes.Join(rowsOf(t, file), nil))); err != nil || !bytes.Equal(got.Bytes(), append(file, sum[:]...)) {
		t.Errorf("%d bytes instead of %d, or they differ: %v", got.Len(), len(file)+HashBytes, err)
	}
}

func TestRows_OneMissingPairChangesNoOtherRow(t *testing.T) {
	before, after := rowsOf(t, someFile(t, -1)), rowsOf(t, someFile(t, 7))
	known := map[string]bool{}
	for _, row := range before {
		known[string(row)] = true
	}
	for i, row := range after {
		if !known[string(row)] && i > 0 && i < len(after)-1 {
			t.Errorf("row %d is new: %.50q", i, row)
		}
	}
}

func TestCopyRows_RefusesDamage(t *testing.T) {
	rows := rowsOf(t, someFile(t, -1))
	whole := bytes.Join(rows, nil)
	for name, damaged := range map[string][]byte{
		"empty":         nil,
		"cut off":       whole[:len(whole)-1],
		"row missing":   bytes.Join(append(append([][]byte{}, rows[:9]...), rows[10:]...), nil),
		"row too large": append(bytes.Clone(whole[:17]), bucketRow, 0xff, 0xff, 0xff, 0xff, 0xff, 1),
		"other type":    append(bytes.Clone(whole[:17]), 9),
		"one bit":       append(append(bytes.Clone(whole[:len(whole)/2]), whole[len(whole)/2]^1), whole[len(whole)/2+1:]...),
	} {
		if err := CopyRows(new(bytes.Buffer), bytes.NewReader(damaged)); !errors.Is(err, ErrDamaged) {
			t.Errorf("%s: %v", name, err)
		}
	}
	whole[0]++
	if err := CopyRows(new(bytes.Buffer), bytes.NewReader(whole)); err == nil || !strings.Contains(err.Error(), "install the newer version") {
		t.Errorf("a newer version: %v", err)
	}
}
