package syncdir

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/kvorum/kvorum/internal/cli/clientcmd/syncdir/render"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/feature/release/folder"
	"github.com/kvorum/kvorum/internal/feature/services"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/system/durable"
)

// An output is a directory or a file that a job writes.
type output interface {
	path() string
	mark() mark
	missing() bool // something that it has written was deleted
	undo(*folder.Vault) folder.Undo
	tree() string    // the directory that a service reads
	makeTree() error // creates it if it is missing

	outline() []byte              // what setOutline has stored
	setOutline(text []byte) error // nil removes it

	// prepare returns the checked change that makes the output match the keys, or nil if none is needed.
	prepare(update) (change, error)
}

// A change is the new content of an output.
type change interface {
	// commit reports whether it may have changed any file, also if it fails.
	commit() (changed bool, err error)
	discard()
}

// An update is what outputs are made from.
type update struct {
	keys    folder.Folder
	first   bool   // this is the job's first update since the process started
	reset   bool   // the keys were read again since the files were written
	from    string // the prefixes of the keys, for messages
	service func(name string, tags ...string) (found []services.Instance, revision int64, err error)
	check   func(src, dest string) error // nil: none
	logf    logFunc
	trial   folder.Trial // zero unless the keys are a candidate
	vault   *folder.Vault
	lost    error // why the keys, of which there are some, must not replace existing files; or nil

	// These decide whether an empty folder may change the files.
	origin        origin
	allowEmpty    bool
	once          bool
	source        lineage.Source
	snapshotKeeps func(recorded lineage.Source) (bool, error)
}

// unexpectedlyEmpty reports whether there are no keys, although this process has not seen their deletion. The name
// of the folder or the cluster may then be wrong.
func (u update) unexpectedlyEmpty() bool {
	return lineage.Overlap{Stored: len(u.keys.Keys)}.IsMissing() && u.reset
}

// errNothingToWrite is the error of --once for a new output without keys. Nothing is created, so that a repetition fails too.
var errNothingToWrite = errors.New("the folder has no keys")

// requiresKeys reports whether a new output fails because there are no keys. Without --once, sync waits for them instead.
func (u update) requiresKeys() bool { return u.once && !u.allowEmpty && u.unexpectedlyEmpty() }

// warning returns a Replacer that logs what files lose.
func (u update) warning(r durable.Replacer) durable.Replacer {
	r.Warn = func(text string) { u.logf("Warning: %s", folder.PrintableLine(text)) }
	return r
}

// A directory has one file for each key.
type directory struct {
	name     string
	access   durable.Replacer
	dotfiles bool

	next    update
	written *folder.Folder // what this process last wrote; nil: the next write compares all files
	left    []string       // keys that cannot be files
}

func (d *directory) path() string  { return d.name }
func (d *directory) mark() mark    { return mark{d.access, d.name, ""} }
func (d *directory) missing() bool { return d.written != nil && folder.Missing(d.name, *d.written) }
func (d *directory) discard()      { d.next = update{} }

func (d *directory) tree() string    { return d.name }
func (d *directory) makeTree() error { return d.access.MkdirAll(d.name) }

func (d *directory) undo(v *folder.Vault) folder.Undo { return v.Directory(d.access, d.name) }

func (d *directory) prepare(u update) (change, error) {
	if u.lost != nil {
		return nil, u.lost
	}
	if u.requiresKeys() && d.isNew() {
		return nil, errNothingToWrite
	}
	u.keys.Dotfiles = d.dotfiles
	if d.next = u; u.reset {
		d.written = nil
	}
	gap := lineage.Gap{Missing: u.unexpectedlyEmpty(), Source: u.sourceOfDirectory()}
	if u.check == nil || gap.Decide() != lineage.Apply || d.hasWritten(u.keys) {
		return d, nil
	}
	temp, err := directoryForCheck(d.name)
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(temp)
	if _, _, err := d.write(temp, nil, folder.Trial{}); err != nil {
		return nil, err
	}
	return d, u.check(temp, d.name)
}

func (d *directory) isNew() bool {
	_, err := os.Stat(filepath.Join(d.name, folder.StateFile))
	return errors.Is(err, fs.ErrNotExist)
}

// directoryForCheck creates a directory for the files that are proposed for a target. If possible, it is as protected as that.
func directoryForCheck(target string) (string, error) {
	const pattern = "kvorum-check-"
	if durable.VolumeOf(target).Protection > durable.VolumeOf(os.TempDir()).Protection {
		if dir, err := os.MkdirTemp(sharedMemory, pattern); err == nil {
			return dir, nil
		}
	}
	return os.MkdirTemp("", pattern)
}

// hasWritten also compares the values, because a candidate has the revision of the folder.
func (d *directory) hasWritten(keys folder.Folder) bool {
	sameValue := func(a, b folder.Entry) bool { return bytes.Equal(a.Value, b.Value) }
	return d.written != nil && d.written.Revision == keys.Revision && maps.EqualFunc(d.written.Keys, keys.Keys, sameValue)
}

func (d *directory) commit() (bool, error) {
	keys, c, err := d.write(d.name, d.written, d.next.trial)
	if err != nil {
		d.written = nil
		return !errors.Is(err, folder.ErrForeign) && !errors.Is(err, folder.ErrNoKeys), err
	}
	if d.written = &keys; c == (folder.Changes{}) {
		return false, nil
	}
	d.next.logf("%s: %s written, %d deleted, revision %d",
		d.name, printer.Plural(c.Written, "file", "files"), c.Deleted, keys.Revision)
	return true, nil
}

// write writes the keys whose names are valid for files, and returns them.
func (d *directory) write(dir string, last *folder.Folder, trial folder.Trial) (folder.Folder, folder.Changes, error) {
	keys := d.next.keys
	o := folder.WriteOptions{
		Replacer: d.next.warning(d.access), Source: d.next.sourceOfDirectory(), RemembersAccess: true,
		Trial: trial, Undo: d.undo(d.next.vault),
	}
	c, err := folder.WriteWith(o, dir, keys, last)
	long, ok := errors.AsType[*folder.LongNames](err)
	if !ok {
		return keys, c, err
	}
	if !slices.Equal(long.Keys, d.left) {
		d.next.logf("%v, so %s left out", err, printer.Plural(len(long.Keys), "key is", "keys are"))
	}
	d.left, keys.Keys = long.Keys, maps.Clone(keys.Keys)
	for _, key := range long.Keys {
		delete(keys.Keys, key)
	}
	c, err = folder.WriteWith(o, dir, keys, last)
	return keys, c, err
}

// A file is made from a template.
type file struct {
	name     string
	access   durable.Replacer
	template render.Template
	noop     bool       // changes are only logged
	within   *directory // the job's directory, if the file lies in it
}

func (f *file) path() string { return f.name }
func (f *file) tree() string { return filepath.Dir(durable.Resolve(f.name)) }

func (f *file) undo(v *folder.Vault) folder.Undo { return v.File(f.access, f.name) }

// makeTree gives the owner only those directories that lie in the job's directory.
func (f *file) makeTree() error {
	if _, err := os.Stat(filepath.Dir(f.name)); err == nil || f.within == nil {
		return f.access.MkdirParents(f.name)
	}
	if err := f.within.makeTree(); err != nil {
		return err
	}
	root, err := f.access.OpenRoot(f.within.name)
	if err != nil {
		return err
	}
	defer root.Close()
	return f.access.MkdirAllIn(root, relative(f.within.name, filepath.Dir(f.name)))
}

// relative returns the path from a directory to a name, or "" if the name does not lie at or below it.
func relative(dir, name string) string {
	dir, _ = filepath.Abs(dir) // without a working directory, the write fails too
	name, _ = filepath.Abs(name)
	if path, err := filepath.Rel(dir, name); err == nil && filepath.IsLocal(path) {
		return path
	}
	return ""
}

func (f *file) mark() mark { return mark{f.access, filepath.Dir(f.name), filepath.Base(f.name)} }

func (f *file) missing() bool {
	_, err := os.Stat(f.name)
	return errors.Is(err, fs.ErrNotExist) && !f.noop
}

func (f *file) prepare(u update) (change, error) {
	if u.first && !f.noop {
		f.access.RemovePrepared(f.name)
	}
	var usesKeys, usesServices bool
	revision := u.keys.Revision // raised below if a service has changed later
	content, err := f.template.Execute(render.Input{
		Keys: u.keys, OnKeyAccess: func() { usesKeys = true },
		Service: func(name string, tags ...string) ([]services.Instance, error) {
			usesServices = true
			found, changed, err := u.service(name, tags...)
			revision = max(revision, changed)
			return found, err
		},
	})
	if u.lost != nil && usesKeys && !u.allowEmpty && !f.missing() {
		return nil, u.lost
	}
	if denied, ok := errors.AsType[serviceDenied](err); ok {
		return nil, fmt.Errorf("%s: %w", f.template.File, denied)
	}
	if err != nil {
		return nil, err
	}
	if f.access.Holds(f.name, content) {
		if !f.noop {
			u.recordOrigin(f.access, f.name)
		}
		return nil, nil
	}
	if f.noop {
		u.logf("%s: differs from revision %d, and is not written because of noop", f.name, revision)
		return nil, nil
	}
	old, err := os.Stat(f.name)
	lacksKeys := usesKeys && u.from != "" && u.unexpectedlyEmpty()
	isNew := err != nil || old.Size() == 0
	if lacksKeys && isNew && u.requiresKeys() && !usesServices { // the keys of a template with services are often optional
		return nil, errNothingToWrite
	}
	suspect := lacksKeys && !isNew && !(durable.Replacer{}).Holds(f.name, content)
	if suspect {
		if keep, err := u.keepsFile(f.name, usesServices); keep {
			return nil, cmp.Or(err, folder.ErrNoKeys)
		}
	}
	if err := f.makeTree(); err != nil {
		return nil, err
	}
	r, err := u.warning(f.access).Prepare(f.name, durable.Bytes(content))
	if err != nil {
		return nil, fmt.Errorf("writing %s: %w", f.name, err)
	}
	u.recordOrigin(f.access, r.Path())
	if u.check != nil {
		if r.Path() == "" {
			return nil, fmt.Errorf("%s cannot be checked, because it is not a regular file", f.name)
		}
		src, _ := filepath.Abs(r.Path()) // programs such as nginx resolve relative paths elsewhere
		if err := u.check(cmp.Or(src, r.Path()), f.name); err != nil {
			r.Discard()
			return nil, err
		}
	}
	save := func() error {
		if r.Path() == "" { // a device or pipe has no content to keep
			return nil
		}
		return f.undo(u.vault).SaveFile(u.trial)
	}
	return fileChange{r, save, func() {
		u.logf("%s: written, revision %d", f.name, revision)
		if suspect && !usesServices {
			u.logf("Warning: there are no keys below %s.", u.from)
		}
	}}, nil
}

type fileChange struct {
	replacement *durable.Prepared
	save        func() error
	log         func()
}

func (c fileChange) discard() { c.replacement.Discard() }

func (c fileChange) commit() (bool, error) {
	if err := c.save(); err != nil {
		return false, err
	}
	err := c.replacement.Commit()
	if err == nil {
		c.log()
	}
	return true, err
}
