package main

import (
	"archive/tar"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"time"
)

// writeArchive writes a tree to a .tar.gz, below a folder of the same name.
func writeArchive(name, tree string, date time.Time) error {
	file, err := os.Create(name)
	if err != nil {
		return err
	}
	defer file.Close()
	z, _ := gzip.NewWriterLevel(file, gzip.BestCompression)
	t := tar.NewWriter(z)
	if err := errors.Join(addTree(t, tree, filepath.Base(tree), date), t.Close(), z.Close()); err != nil {
		return err
	}
	return file.Close()
}

// writeEtcdArchive writes an archive with the name and layout of an etcd release, for installers that download one.
// They copy single programs from it, so those must not be links.
func (b *builder) writeEtcdArchive(out, tree, arch string) error {
	name := fmt.Sprintf("etcd-v%s-linux-%s", b.etcd, arch)
	dir := filepath.Join(filepath.Dir(tree), name)
	err := errors.Join(
		os.Mkdir(dir, 0o755),
		os.Link(filepath.Join(tree, "share", "doc", "kvorum", "copyright"), filepath.Join(dir, "copyright")),
	)
	for _, program := range links {
		err = errors.Join(err, os.Link(filepath.Join(tree, "bin", "kvorum"), filepath.Join(dir, program)))
	}
	if err != nil {
		return err
	}
	return writeArchive(filepath.Join(out, name+".tar.gz"), dir, b.time)
}

// addTree adds the files below dir in a fixed order, with the same time and owner wherever they are built.
func addTree(t *tar.Writer, dir, prefix string, date time.Time) error {
	return filepath.WalkDir(dir, func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		relative, err := filepath.Rel(dir, name)
		if err != nil {
			return err
		}
		if relative == "." && prefix == "" {
			return nil
		}
		h := &tar.Header{Name: path.Join(prefix, filepath.ToSlash(relative)), Mode: 0o644, ModTime: date}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		switch {
		case entry.IsDir():
			h.Typeflag, h.Mode = tar.TypeDir, 0o755
			h.Name += "/"
		case info.Mode().Type() == fs.ModeSymlink:
			h.Typeflag, h.Mode = tar.TypeSymlink, 0o777
			if h.Linkname, err = os.Readlink(name); err != nil {
				return err
			}
		default:
			h.Typeflag, h.Size = tar.TypeReg, info.Size()
			if info.Mode()&0o100 != 0 {
				h.Mode = 0o755
			}
		}
		if err := t.WriteHeader(h); err != nil || h.Typeflag != tar.TypeReg {
			return err
		}
		file, err := os.Open(name)
		if err != nil {
			return err
		}
		defer file.Close()
		_, err = io.Copy(t, file)
		return err
	})
}
