package restore_test

import (
	"bufio"
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/kvorum/kvorum"
	"github.com/kvorum/kvorum/internal/backup/etcdfile"
	"github.com/kvorum/kvorum/internal/server/restore"
)

// largeSnapshot writes a snapshot with a million keys of 256 bytes each, values included.
func largeSnapshot(b *testing.B) string {
	const keys = 1_000_000
	w, err := etcdfile.NewWriter([]etcdfile.Bucket{
		{Name: etcdfile.KeyBucket, Pairs: func(visit func(key, value []byte) error) error {
			var at, pair []byte
			value := make([]byte, 256-len("key0000000"))
			for i := range int64(keys) {
				p := etcdfile.Pair{Key: fmt.Appendf(nil, "key%07d", i), Value: value, Create: i + 2, Mod: i + 2, Version: 1}
				at, pair = etcdfile.Revision{Main: i + 2}.Append(at[:0]), p.Append(pair[:0])
				if err := visit(at, pair); err != nil {
					return err
				}
			}
			return nil
		}},
		{Name: etcdfile.MetaBucket, Pairs: func(func(key, value []byte) error) error { return nil }},
	})
	must(b, err)
	name := filepath.Join(b.TempDir(), "large.db")
	file, err := os.Create(name)
	must(b, err)
	hash := sha256.New()
	buffered := bufio.NewWriterSize(io.MultiWriter(file, hash), 1<<20)
	_, err = w.WriteTo(buffered)
	must(b, err)
	must(b, buffered.Flush())
	_, err = file.Write(hash.Sum(nil))
	must(b, err)
	must(b, file.Close())
	return name
}

func BenchmarkRestore(b *testing.B) {
	file := largeSnapshot(b)
	for b.Loop() {
		must(b, restore.Run(b.Context(), options(b, file)))
	}
}

func BenchmarkSave(b *testing.B) {
	o := options(b, largeSnapshot(b))
	must(b, restore.Run(b.Context(), o))
	c := start(b, kvorum.Config{DataDir: o.DataDir}).Client()
	for b.Loop() {
		r, err := c.Snapshot(b.Context())
		must(b, err)
		n, err := io.Copy(io.Discard, r)
		must(b, err)
		b.SetBytes(n)
	}
}
