package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/kvorum/kvorum/internal/system/durable"
	"github.com/kvorum/kvorum/internal/system/host"
)

// directory is a store in a directory, which is created when it is needed.
//
// It may be on a network share. So every file operation can be abandoned if it hangs (see steps), and root first tries
// it with the permissions of the directory's owner (see asOwner).
type directory struct {
	path string
	steps
}

func openDirectory(path string) (files, pieces store, err error) {
	files = &directory{path: path, steps: newSteps()}
	pieces = &directory{path: filepath.Join(path, piecesDir), steps: newSteps()}
	return files, pieces, nil
}

// partSuffix is added to the name of a file until it is complete.
const partSuffix = ".part"

const (
	copyBytes = 256 << 10 // maximum size of one read or write
	syncBytes = 32 << 20  // bytes written between syncs, so that no sync takes long

	sizesAtOnce = 1000 // number of files that list stats within one stall timeout
)

func (d *directory) list(ctx context.Context, from string) (map[string]int64, error) {
	listed := make(chan []fs.DirEntry, 1)
	err := d.do(ctx, func() error {
		entries, err := readDir(d.path)
		if (err == nil && len(entries) == 0) || errors.Is(err, fs.ErrNotExist) {
			err = checkMounted(d.path)
		}
		listed <- entries
		return d.explain(err)
	})
	if err != nil {
		return nil, err
	}
	files := map[string]int64{}
	for some := range slices.Chunk(<-listed, sizesAtOnce) {
		err := d.do(ctx, func() error {
			return d.explain(asOwner(d.path, func() error { return addSizes(files, some, from) }))
		})
		if err != nil {
			return nil, err // do not return the map: an abandoned call may still write to it
		}
	}
	return files, nil
}

// addSizes adds the sizes of the files whose names do not come before from.
func addSizes(sizes map[string]int64, entries []fs.DirEntry, from string) error {
	for _, e := range entries {
		if e.Name() < from {
			continue
		}
		info, err := e.Info()
		if errors.Is(err, fs.ErrNotExist) {
			continue // it was deleted meanwhile
		}
		if err != nil {
			return err
		}
		if info.Mode().IsRegular() {
			sizes[e.Name()] = info.Size()
		}
	}
	return nil
}

func readDir(path string) (entries []fs.DirEntry, err error) {
	err = asOwner(path, func() error {
		entries, err = os.ReadDir(path)
		return err
	})
	return entries, err
}

// isEmpty reports whether a directory is known to be empty. Unlike readDir it does not read all names.
func isEmpty(path string) (empty bool) {
	_ = asOwner(path, func() error {
		f, err := os.Open(path)
		if err != nil {
			return err
		}
		defer f.Close()
		_, err = f.Readdirnames(1)
		empty = err == io.EOF
		return nil
	})
	return empty
}

func (d *directory) put(ctx context.Context, name string, from io.Reader) error {
	path := filepath.Join(d.path, name)
	opened := make(chan *os.File, 1)
	if err := d.do(ctx, func() error {
		f, err := d.create(path + partSuffix)
		opened <- f
		return err
	}); err != nil {
		return err
	}
	f := <-opened
	written := 0
	_, err := io.CopyBuffer(writerFunc(func(b []byte) (int, error) {
		err := d.do(ctx, func() error {
			if _, err := f.Write(b); err != nil {
				return err
			}
			if written += len(b); written < syncBytes {
				return nil
			}
			written = 0
			return f.Sync()
		})
		return len(b), err
	}), readerFunc(from.Read), make([]byte, copyBytes))
	if err = cmp.Or(err, context.Cause(ctx)); err != nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), discardTimeout)
		defer cancel()
	}
	finishErr := d.do(ctx, func() error { return d.finish(f, path, err) })
	if err != nil {
		return err
	}
	return finishErr
}

// finish syncs and closes the temporary file f, and renames it to path. If err is set or one of these steps fails, it
// removes f.
func (d *directory) finish(f *os.File, path string, err error) error {
	if err == nil {
		err = f.Sync()
	}
	if closeErr := f.Close(); err == nil {
		err = closeErr
	}
	if err == nil {
		err = asOwner(d.path, func() error { return os.Rename(f.Name(), path) })
	}
	if err != nil {
		_ = asOwner(d.path, func() error { return os.Remove(f.Name()) })
		return err
	}
	return asOwner(d.path, func() error { return durable.SyncDir(d.path) })
}

// create creates the file path, and the directory if necessary. Root gives the file to the directory's owner.
func (d *directory) create(path string) (f *os.File, err error) {
	if _, err := os.Stat(d.path); err != nil {
		if err := checkMounted(d.path); err != nil {
			return nil, err
		}
		if err := asOwner(existing(d.path), func() error { return os.MkdirAll(d.path, 0o700) }); err != nil {
			return nil, d.explain(err)
		}
	} else if isEmpty(d.path) {
		if err := checkMounted(d.path); err != nil {
			return nil, err
		}
	}
	err = asOwner(d.path, func() error {
		f, err = os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC|noFollow, 0o600)
		return err
	})
	if err != nil {
		return nil, d.explain(err)
	}
	giveToOwner(f, d.path)
	return f, nil
}

// existing returns the deepest directory of a path that exists.
func existing(path string) string {
	for {
		parent := filepath.Dir(path)
		if _, err := os.Stat(path); err == nil || parent == path {
			return path
		}
		path = parent
	}
}

// explain adds to a permission error what an operator can do about it.
func (d *directory) explain(err error) error {
	if explained := host.ExplainSandbox(err); explained != err {
		return explained
	}
	if !errors.Is(err, fs.ErrPermission) {
		return err
	}
	place := existing(d.path)
	owner, _, known := ownerOf(place)
	self := os.Geteuid()
	switch {
	case !known || self == owner:
		return err
	case self == 0:
		return fmt.Errorf("%w: the file system denies access to root (root squash). Run the command as the owner of %s: sudo -u '#%d' …", err, place, owner)
	default:
		return fmt.Errorf("%w: %s is owned by UID %d, but this process runs as UID %d. On a share, the user needs the same UID on all machines; "+
			"if only this machine uses the directory, run as root \"chown -R %d %s\"", err, place, owner, self, self, place)
	}
}

func (d *directory) get(ctx context.Context, name string) (io.ReadCloser, error) {
	path := filepath.Join(d.path, name)
	opened := make(chan *os.File, 1)
	err := d.do(ctx, func() error {
		return asOwner(path, func() error {
			f, err := os.Open(path)
			if err == nil {
				opened <- f
			}
			return d.explain(err)
		})
	})
	if err != nil {
		return nil, err
	}
	return &fileReader{ctx: ctx, steps: &d.steps, file: <-opened}, nil
}

// fileReader reads a file, and abandons reads that hang (see steps).
type fileReader struct {
	ctx    context.Context
	steps  *steps
	file   *os.File
	buffer []byte // nil before the first read and after a failed read, which may still write to the old buffer
	unread []byte // the part of buffer that Read has not returned yet
}

func (r *fileReader) Read(b []byte) (int, error) {
	if len(r.unread) == 0 {
		buffer := r.buffer
		if r.buffer = nil; buffer == nil {
			buffer = make([]byte, copyBytes)
		}
		read := make(chan int, 1)
		err := r.steps.do(r.ctx, func() error {
			n, err := r.file.Read(buffer)
			read <- n
			return err
		})
		if err != nil {
			return 0, err
		}
		r.buffer = buffer
		r.unread = buffer[:<-read]
	}
	n := copy(b, r.unread)
	r.unread = r.unread[n:]
	return n, nil
}

func (r *fileReader) Close() error { return r.steps.do(context.WithoutCancel(r.ctx), r.file.Close) }

func (d *directory) remove(ctx context.Context, name string) error {
	path := filepath.Join(d.path, name)
	return d.do(ctx, func() error {
		err := asOwner(d.path, func() error { return os.Remove(path) })
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return d.explain(err)
	})
}

func (d *directory) removeUnfinished(ctx context.Context, before time.Time) {
	_ = d.do(ctx, func() error {
		parts, _ := filepath.Glob(filepath.Join(d.path, "*"+partSuffix))
		for _, name := range parts {
			if info, err := os.Stat(name); err == nil && info.ModTime().Before(before) {
				_ = asOwner(d.path, func() error { return os.Remove(name) })
			}
		}
		return nil
	})
}

// SharesDisk reports whether the archive is a directory on the same device as the path other.
func (a *Archive) SharesDisk(ctx context.Context, other string) (shares bool) {
	d, ok := a.store.(*directory)
	if !ok {
		return false
	}
	same := make(chan bool, 1)
	err := d.do(ctx, func() error {
		own, known := device(existing(d.path))
		id, otherKnown := device(other)
		same <- known && otherKnown && own == id
		return nil
	})
	return err == nil && <-same
}

// CheckAccess returns an error if a backup could not be saved, as far as that shows without writing. In a bucket, that
// covers the credentials and the permission to list.
func (a *Archive) CheckAccess(ctx context.Context) error {
	d, ok := a.store.(*directory)
	if !ok {
		_, err := a.ListSince(ctx, time.Now())
		return err
	}
	return d.do(ctx, func() error {
		place := existing(d.path)
		if place != d.path || isEmpty(place) {
			if err := checkMounted(d.path); err != nil {
				return err
			}
		}
		if info, err := os.Stat(place); err == nil && !info.IsDir() {
			return fmt.Errorf("%s is not a directory", place)
		}
		if err := mayWrite(place); err != nil {
			return d.explain(&fs.PathError{Op: "write to", Path: place, Err: err})
		}
		return nil
	})
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(b []byte) (int, error) { return f(b) }
