package backups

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

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/system/durable"
)

// A target is where a command writes a snapshot, which holds all secrets of the cluster.
type target struct {
	cmd     *cobra.Command
	name    string
	stdout  bool // the name stands for standard output
	inPlace bool // it is a pipe or a device, which must not be replaced
}

// descriptorDirs contain links to the open files of a process.
var descriptorDirs = []string{"/dev", "/dev/fd", "/proc/self/fd"}

func newTarget(a *cli.App, cmd *cobra.Command, name string) (target, error) {
	t := target{cmd: cmd, name: name, stdout: name == "-" && !isEtcdTool(a)} // etcdctl writes a file of that name
	if info, err := os.Stat(name); err == nil && !t.stdout && !info.IsDir() {
		entry, err := os.Lstat(name)
		if err != nil {
			return t, &exit.Failure{Code: exit.IO, Err: err}
		}
		isDescriptor := entry.Mode()&fs.ModeSymlink != 0 && slices.Contains(descriptorDirs, filepath.Dir(name))
		t.inPlace = !info.Mode().IsRegular() || isDescriptor
		out, err := os.Stdout.Stat()
		t.stdout = t.inPlace && err == nil && os.SameFile(info, out) && name != os.DevNull
		if t.inPlace && isPlanted(name, entry) {
			return t, exit.BadArgsf("%s belongs to another user, who would receive all keys: choose another file", name)
		}
	}
	out, isFile := cmd.OutOrStdout().(*os.File)
	switch {
	case t.stdout && cli.WantsJSON(cmd):
		return t, exit.BadArgsf("standard output cannot have both the snapshot and the result of -w json")
	case t.stdout && isFile && term.IsTerminal(int(out.Fd())):
		return t, exit.BadArgsf("standard output is a terminal: redirect it, or name a file")
	}
	return t, nil
}

// isPlanted reports whether another user than root has put an entry into a directory such as /tmp.
func isPlanted(name string, entry fs.FileInfo) bool {
	dir, err := os.Stat(filepath.Dir(name))
	owner := durable.OwnerOf(entry)
	return err == nil && dir.Mode()&0o002 != 0 && owner > 0 && owner != os.Geteuid()
}

// messages returns where the command reports its success.
func (t target) messages() io.Writer {
	if t.stdout {
		return t.cmd.ErrOrStderr()
	}
	return t.cmd.OutOrStdout()
}

// write writes the snapshot. A file gets its name only once it is complete and on disk. It is always private, and
// inherits nothing from a file that another user may have put there.
func (t target) write(content func(io.Writer) error) error {
	if t.stdout || t.inPlace {
		return t.stream(content)
	}
	created, warning := false, ""
	err := durable.WriteFile(t.name, ".part", func(file *os.File) error {
		created, warning = true, durable.Losses(t.name, file)
		return content(file)
	})
	if !created {
		return &exit.Failure{Code: exit.IO, Err: err}
	}
	if err == nil && warning != "" {
		fmt.Fprintln(t.cmd.ErrOrStderr(), "Warning:", warning)
	}
	return err
}

// stream writes to standard output, a pipe or a device. Opening and writing block while the reader is missing or stuck, and
// cannot be interrupted. So another goroutine does both, and a signal abandons it, which ends the process.
func (t target) stream(content func(io.Writer) error) error {
	ctx := t.cmd.Context()
	r, w := io.Pipe()
	defer context.AfterFunc(ctx, func() { r.CloseWithError(ctx.Err()) })()
	copied := make(chan error, 1)
	go func() {
		err := t.copyFrom(r)
		r.CloseWithError(err)
		copied <- err
	}()
	err := content(w)
	w.Close()
	select {
	case copyErr := <-copied:
		return cmp.Or(ctx.Err(), copyErr, err)
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (t target) copyFrom(r io.Reader) error {
	if t.stdout {
		_, err := io.Copy(t.cmd.OutOrStdout(), r)
		return err
	}
	file, err := os.OpenFile(t.name, os.O_WRONLY, 0)
	if err != nil {
		return &exit.Failure{Code: exit.IO, Err: err}
	}
	_, err = io.Copy(file, r)
	if info, _ := file.Stat(); err == nil && info != nil && info.Mode()&(fs.ModeNamedPipe|fs.ModeCharDevice) == 0 {
		err = file.Sync()
	}
	return errors.Join(err, file.Close())
}
