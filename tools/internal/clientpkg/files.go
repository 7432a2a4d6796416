package clientpkg

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"time"
)

// modified is the time of each file in an archive.
var modified = time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)

// files are contents by their slash-separated paths.
type files map[string][]byte

// readFiles returns the files below a folder whose base names match one of some patterns. Each pattern must match a file.
func readFiles(dir string, patterns ...string) (files, error) {
	f, tree := files{}, os.DirFS(dir)
	for _, pattern := range patterns {
		before := len(f)
		err := fs.WalkDir(tree, ".", func(name string, entry fs.DirEntry, err error) error {
			if matches, _ := path.Match(pattern, path.Base(name)); err == nil && matches && !entry.IsDir() {
				f[name], err = fs.ReadFile(tree, name)
			}
			return err
		})
		if err != nil {
			return nil, fmt.Errorf("%s: %w", dir, err)
		}
		if len(f) == before {
			return nil, fmt.Errorf("%s has no file %s", dir, pattern)
		}
	}
	return f, nil
}

// readNamed returns some files of a folder.
func readNamed(dir string, names ...string) (_ files, err error) {
	f := files{}
	for _, name := range names {
		if f[name], err = fs.ReadFile(os.DirFS(dir), name); err != nil {
			return nil, fmt.Errorf("%s: %w", dir, err)
		}
	}
	return f, nil
}

// setVersion replaces the version in a manifest. It is the only match of a pattern, between that pattern's two groups.
func (f files) setVersion(manifest string, pattern *regexp.Regexp, version string) error {
	if n := len(pattern.FindAll(f[manifest], -1)); n != 1 {
		return fmt.Errorf("%s has %d matches of %s", manifest, n, pattern)
	}
	f[manifest] = pattern.ReplaceAll(f[manifest], []byte("${1}"+version+"${2}"))
	return nil
}

func (f files) names() []string { return slices.Sorted(maps.Keys(f)) }

// zip returns an archive. Its first files are those in first, and the others are sorted.
func (f files) zip(first ...string) ([]byte, error) {
	var archive bytes.Buffer
	z := zip.NewWriter(&archive)
	others := slices.DeleteFunc(f.names(), func(name string) bool { return slices.Contains(first, name) })
	for _, name := range slices.Concat(first, others) {
		header := &zip.FileHeader{Name: name, Method: zip.Deflate, Modified: modified}
		header.SetMode(0o644)
		w, err := z.CreateHeader(header)
		if err == nil {
			_, err = w.Write(f[name])
		}
		if err != nil {
			return nil, err
		}
	}
	err := z.Close()
	return archive.Bytes(), err
}

// tarball returns a compressed archive with the files in a folder.
func (f files) tarball(dir string) ([]byte, error) {
	var archive bytes.Buffer
	z := gzip.NewWriter(&archive)
	t := tar.NewWriter(z)
	for _, name := range f.names() {
		err := t.WriteHeader(&tar.Header{Name: path.Join(dir, name), Size: int64(len(f[name])), Mode: 0o644, ModTime: modified})
		if err == nil {
			_, err = t.Write(f[name])
		}
		if err != nil {
			return nil, err
		}
	}
	err := errors.Join(t.Close(), z.Close())
	return archive.Bytes(), err
}
