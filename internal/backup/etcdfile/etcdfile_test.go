package etcdfile

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

type pair struct{ key, value string }

// write writes buckets and returns the file without a hash.
func write(t testing.TB, buckets map[string][]pair) []byte {
	t.Helper()
	var all []Bucket
	for name, pairs := range buckets {
		all = append(all, Bucket{Name: name, Pairs: func(visit func(key, value []byte) error) error {
			for _, p := range pairs {
				if err := visit([]byte(p.key), []byte(p.value)); err != nil {
					return err
				}
			}
			return nil
		}})
	}
	slices.SortFunc(all, func(a, b Bucket) int { return strings.Compare(a.Name, b.Name) })
	w, err := NewWriter(all)
	if err != nil {
		t.Fatal(err)
	}
	var b bytes.Buffer
	if n, err := w.WriteTo(&b); err != nil || n != w.Size() || int64(b.Len()) != n {
		t.Fatalf("wrote %d of %d bytes: %v", b.Len(), w.Size(), err)
	}
	return b.Bytes()
}

// read reads all buckets.
func read(file []byte) (map[string][]pair, error) {
	f, err := Open(bytes.NewReader(file), int64(len(file)))
	if err != nil {
		return nil, err
	}
	all := map[string][]pair{}
	for _, name := range f.Buckets() {
		all[name] = nil
		err := f.Pairs(name, func(key, value []byte) error {
			all[name] = append(all[name], pair{string(key), string(value)})
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return all, nil
}

func TestWriter_FilesCanBeRead(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	buckets := map[string][]pair{"empty": nil, "one": {{"a", ""}}, "large": {{"a", strings.Repeat("x", 100_000)}, {"b", ""}}}
	for _, keyBytes := range []int{8, 500, 5000} { // the branches have one, few and very large children
		name := fmt.Sprint("keys of ", keyBytes)
		for i := range 20_000_000 / keyBytes / 100 {
			buckets[name] = append(buckets[name], pair{fmt.Sprintf("%0*d", keyBytes, i), strings.Repeat("v", r.IntN(600))})
		}
	}
	got, err := read(write(t, buckets))
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range buckets {
		if !slices.Equal(want, got[name]) {
			t.Errorf("%s: %d pairs, want %d", name, len(got[name]), len(want))
		}
	}
}

func TestOpen_NamesTheDamage(t *testing.T) {
	var pairs []pair
	for i := range 2000 {
		pairs = append(pairs, pair{fmt.Sprintf("%08d", i), "value"})
	}
	whole := write(t, map[string][]pair{"a": pairs})
	for _, c := range []struct {
		name, message string
		change        func(b []byte) []byte
	}{
		{"empty", "not an etcd database", func(b []byte) []byte { return nil }},
		{"other file", "not an etcd database", func(b []byte) []byte { return bytes.Repeat([]byte("x"), 10000) }},
		{"truncated", "truncated after 40960 bytes", func(b []byte) []byte { return b[:40960] }},
		{"page number", "page 3 has the number", func(b []byte) []byte { b[3*pageBytes]++; return b }},
		{"page type", "page 3 has the type", func(b []byte) []byte { b[3*pageBytes+8] = 7; return b }},
		{"further pages", "page 3 continues", func(b []byte) []byte { b[3*pageBytes+14] = 0xff; return b }},
		{"pair outside", "outside of its page: page 3, element 0", func(b []byte) []byte { b[3*pageBytes+headBytes+7] = 1; return b }},
		{"order", "not in order: page 3, element 1", func(b []byte) []byte {
			first := 3*pageBytes + headBytes
			b[first+int(little.Uint32(b[first+4:]))] = 'x'
			return b
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			_, err := read(c.change(bytes.Clone(whole)))
			if !errors.Is(err, ErrDamaged) || !strings.Contains(err.Error(), c.message) {
				t.Error(err)
			}
		})
	}
}

func TestCheckHash(t *testing.T) {
	b := write(t, map[string][]pair{"a": {{"k", "v"}}})
	check := func(b []byte) error {
		f, err := Open(bytes.NewReader(b), int64(len(b)))
		if err != nil {
			t.Fatal(err)
		}
		return f.CheckHash(bytes.NewReader(b))
	}
	if err := check(b); err != ErrNoHash {
		t.Errorf("without a hash: %v", err)
	}
	sum := sha256.Sum256(b)
	b = append(b, sum[:]...)
	if err := check(b); err != nil {
		t.Error(err)
	}
	b[2*pageBytes+100] ^= 1 // in a page without content
	if err := check(b); err == nil || !strings.HasPrefix(err.Error(), "expected sha256 [") {
		t.Errorf("one bit is different: %v", err)
	}
}

func FuzzOpen(f *testing.F) {
	f.Add(write(f, map[string][]pair{KeyBucket: {{string(Revision{Main: 2}.Append(nil)), "\x0a\x01a"}}, MetaBucket: nil}), uint32(0), byte(0))
	f.Add(write(f, map[string][]pair{"a": {{"a", strings.Repeat("x", 5000)}, {"b", "c"}}}), uint32(3*pageBytes+12), byte(1))
	f.Fuzz(func(t *testing.T, b []byte, at uint32, change byte) {
		if len(b) > 0 {
			b = bytes.Clone(b)
			b[int(at)%len(b)] ^= change
		}
		opened, err := Open(bytes.NewReader(b), int64(len(b)))
		if err != nil {
			return
		}
		if _, err := opened.Status(); err != nil && !errors.Is(err, ErrDamaged) {
			t.Error(err)
		}
		if _, err := opened.HashKV(0); err != nil && !errors.Is(err, ErrDamaged) {
			t.Error(err)
		}
	})
}
