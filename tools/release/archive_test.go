package main

import (
	"archive/tar"
	"compress/gzip"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestWriteEtcdArchive_HasEtcdsLayout(t *testing.T) {
	out, tree := t.TempDir(), filepath.Join(t.TempDir(), "tree")
	binary := filepath.Join(tree, "bin", "kvorum")
	err := errors.Join(
		writeFile(binary, []byte("program")), os.Chmod(binary, 0o755),
		writeFile(filepath.Join(tree, "share", "doc", "kvorum", "copyright"), nil),
		(&builder{etcd: "3.7.3"}).writeEtcdArchive(out, tree, "arm64"),
	)
	if err != nil {
		t.Fatal(err)
	}
	file, err := os.Open(filepath.Join(out, "etcd-v3.7.3-linux-arm64.tar.gz"))
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	z, err := gzip.NewReader(file)
	if err != nil {
		t.Fatal(err)
	}
	var programs []string
	r := tar.NewReader(z)
	for h, err := r.Next(); err == nil; h, err = r.Next() {
		if h.Typeflag == tar.TypeReg && h.Mode == 0o755 && h.Size > 0 {
			programs = append(programs, h.Name)
		}
	}
	const dir = "etcd-v3.7.3-linux-arm64/"
	if want := []string{dir + "etcd", dir + "etcdctl", dir + "etcdutl"}; !slices.Equal(programs, want) {
		t.Errorf("got %v, want %v", programs, want)
	}
}
