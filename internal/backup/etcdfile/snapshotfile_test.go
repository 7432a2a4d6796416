package etcdfile

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"filippo.io/age"
	"github.com/klauspost/compress/zstd"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// encoded returns content as the writer that open returns has encoded it.
func encoded(content []byte, open func(io.Writer) io.WriteCloser) []byte {
	var b bytes.Buffer
	w := open(&b)
	must(w.Write(content))
	must(0, w.Close())
	return b.Bytes()
}

func database(bucket string) []byte {
	pairs := func(visit func(key, value []byte) error) error { return visit([]byte("k"), []byte("v")) }
	var b bytes.Buffer
	must(0, must(NewWriter([]Bucket{{Name: bucket, Pairs: pairs}})).WriteSnapshot(&b))
	return b.Bytes()
}

func compressed(content []byte) []byte {
	return encoded(content, func(w io.Writer) io.WriteCloser { return must(zstd.NewWriter(w)) })
}

func TestOpen_ReadsOwnFilesAndNamesOthers(t *testing.T) {
	//lint:ignore SA1019 Users have X25519 keys.
	dir, key, plain := t.TempDir(), must(age.GenerateX25519Identity()), database(KeyBucket)
	keyFile := filepath.Join(t.TempDir(), "key.txt")
	must(0, os.WriteFile(keyFile, []byte(key.String()), 0o600))
	encrypted := encoded(compressed(plain), func(w io.Writer) io.WriteCloser { return must(age.Encrypt(w, key.Recipient())) })
	archived := encoded(plain, func(w io.Writer) io.WriteCloser {
		archive := tar.NewWriter(w)
		must(0, archive.WriteHeader(&tar.Header{Name: "backup.db", Size: int64(len(plain))}))
		return archive
	})
	for _, tt := range []struct {
		name, identity string
		content        []byte
		want           string // a part of the error
	}{
		{"plain.db", "", plain, ""},
		{"renamed", "", compressed(plain), ""},
		{"by pzstd", "", append([]byte("\x50\x2a\x4d\x18\x04\x00\x00\x00size"), compressed(plain)...), ""},
		{"a.db.zst.age", keyFile, encrypted, ""},
		{"b.db.zst.age", "", encrypted, "--identity"},
		{"cut.db.zst", "", compressed(plain)[:50], "decompress"},
		{"a.gz", "", encoded(plain, func(w io.Writer) io.WriteCloser { return gzip.NewWriter(w) }), "gzip"},
		{"a.tar", "", archived, "tar archive"},
		{"a.tar.zst", "", compressed(archived), "tar archive"},
		{"a.json", "", []byte(`{"a": 1}`), "text"},
		{"a.png", "", []byte("\x89PNG\r\n\x1a\n"), "unknown"},
		{"a.pieces", "", nil, "incremental"},
		{"a.changes.zst.age", "", nil, "only the changes"},
		{"renamed changes", "", compressed(database(TimesBucket)), "only the changes"},
	} {
		name := filepath.Join(t.TempDir(), tt.name)
		must(0, os.WriteFile(name, tt.content, 0o600))
		f, err := OpenSnapshot(t.Context(), name, SnapshotOptions{IdentityFile: tt.identity, TempDir: filepath.Join(dir, "not", "yet")})
		switch {
		case err == nil:
			if got := must(io.ReadAll(io.NewSectionReader(f, 0, f.Size))); tt.want != "" || !bytes.Equal(got, plain) {
				t.Errorf("%s: read %d bytes", tt.name, len(got))
			}
			f.Close()
		case tt.want == "" || !strings.Contains(err.Error(), tt.want) || strings.Contains(err.Error(), "damaged"):
			t.Errorf("%s: %v", tt.name, err)
		}
	}
	if left := must(os.ReadDir(dir)); len(left) > 0 {
		t.Errorf("temporary files remain: %v", left)
	}
}
