//go:build process

package compat

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv/process"
)

// record writes the copy of a data directory, and what the server had after its restart,
// to the test data of package etcdimport. Zeros at the end of a file are left out.
func record(t *testing.T, etcd *process.Server, contents any) {
	t.Helper()
	var packed bytes.Buffer
	zip, err := gzip.NewWriterLevel(&packed, gzip.BestCompression)
	want(t, err)
	archive := tar.NewWriter(zip)
	add := func(name string, b []byte) {
		size := strconv.Itoa(len(b))
		b = bytes.TrimRight(b, "\x00")
		want(t, archive.WriteHeader(&tar.Header{Name: name, Mode: 0o600, Size: int64(len(b)), PAXRecords: map[string]string{"KVORUM.size": size}}))
		_, err := archive.Write(b)
		want(t, err)
	}
	dir := etcd.DataDir + ".copy"
	want(t, filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() || strings.HasSuffix(path, ".tmp") {
			return err
		}
		b, err := os.ReadFile(path)
		if err == nil {
			add(strings.TrimPrefix(path, dir+"/"), b)
		}
		return err
	}))
	text, err := json.MarshalIndent(contents, "", " ")
	want(t, err)
	add("want.json", text)
	want(t, archive.Close())
	want(t, zip.Close())
	version := regexp.MustCompile(`\d\.?\d$`).FindString(t.Name())
	name := "etcd" + strings.ReplaceAll(version, ".", "")
	want(t, os.WriteFile("../../internal/server/etcdimport/testdata/"+name+".tar.gz", packed.Bytes(), 0o644))
}
