package table

import (
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs/atomicfs"
)

// Stage creates an empty table in a new folder.
func (t *disk) Stage() (Stage, error) {
	name, err := t.newFolderName()
	if err != nil {
		return nil, err
	}
	staged, err := openFolder(t.opts, name)
	if err != nil {
		return nil, err
	}
	return &diskStage{disk: staged, old: t}, nil
}

// newFolderName returns a name above those of all folders, since other stages may be waiting for their installation.
// It does not reuse the name of a discarded stage either: the file system may delay the removal of a path, and would
// then remove a file of the new stage.
func (t *disk) newFolderName() (string, error) {
	entries, err := t.opts.FS.List(t.opts.Dir)
	if err != nil {
		return "", fmt.Errorf("table: list folder: %w", err)
	}
	highest := t.opts.lastFolder.Load()
	for _, entry := range append(entries, t.name) {
		var number int64
		if _, err := fmt.Sscanf(entry, folderPrefix+"%d", &number); err == nil {
			highest = max(highest, number)
		}
	}
	t.opts.lastFolder.Store(highest + 1)
	return fmt.Sprintf(folderPrefix+"%06d", highest+1), nil
}

// base returns the table itself, also for a stage that embeds it.
func (t *disk) base() *disk { return t }

func diskOf(t Table) *disk { return t.(interface{ base() *disk }).base() }

type diskStage struct {
	*disk
	old *disk
}

func (s *diskStage) flushChanges() error {
	if !s.changed.Load() {
		return nil
	}
	return s.Flush()
}

func (s *diskStage) Install() error {
	if err := s.flushChanges(); err != nil {
		return err
	}
	marker, _, err := atomicfs.LocateMarker(s.opts.FS, s.opts.Dir, markerName)
	if err != nil {
		return fmt.Errorf("table: read marker: %w", err)
	}
	defer marker.Close()
	if err := marker.Move(s.name); err != nil {
		return fmt.Errorf("table: write marker: %w", err)
	}
	s.old.retire()
	return nil
}

func (s *diskStage) Discard() error {
	s.retire()
	return s.Close()
}

func (s *diskStage) Seal() (Sealed, error) {
	if err := s.flushChanges(); err != nil {
		return nil, errors.Join(err, s.Discard())
	}
	sealed := &sealedFolder{s.opts, s.name}
	if err := s.Close(); err != nil {
		return nil, errors.Join(err, sealed.Remove())
	}
	return sealed, nil
}

// sealedFolder is the folder of a stage that is closed.
type sealedFolder struct {
	opts Options
	name string
}

func (f *sealedFolder) Open(current Table) (Stage, error) {
	old := diskOf(current)
	if err := checkFolder(old.opts, f.name); err != nil {
		return nil, err
	}
	staged, err := openFolder(old.opts, f.name)
	if err != nil {
		return nil, err
	}
	return &diskStage{disk: staged, old: old}, nil
}

func (f *sealedFolder) Remove() error {
	return removeFolders(f.opts, func(folder string) bool { return folder == f.name })
}

func (t *disk) RecoverStages(wanted func(Reader) (bool, error), found func(Sealed)) error {
	entries, err := t.opts.FS.List(t.opts.Dir)
	if err != nil {
		return fmt.Errorf("table: list folder: %w", err)
	}
	slices.Sort(entries)
	var skipped error
	for _, name := range entries {
		if !isFolder(name) || name == t.name {
			continue
		}
		keep, err := inspectFolder(t.opts, name, wanted)
		if keep && err == nil {
			t.recovered = append(t.recovered, name)
			found(&sealedFolder{t.opts, name})
		}
		skipped = errors.Join(skipped, err)
	}
	return skipped
}

// inspectFolder opens the table in a folder without changing it, and verifies all its files if it is wanted.
func inspectFolder(o Options, name string, wanted func(Reader) (bool, error)) (keep bool, err error) {
	// A crash may have left the folder in any state, which says nothing about the health of the current table.
	o.ReadOnly, o.Broken, o.Damaged = true, nil, func(error) {}
	if err := checkFolder(o, name); err != nil {
		return false, err
	}
	t, err := openFolder(o, name)
	if err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, t.Close()) }()
	if keep, err := wanted(t); err != nil || !keep {
		return false, err
	}
	files, err := t.Files()
	for _, f := range files {
		err = errors.Join(err, t.Verify(f, func(int) {}))
	}
	return true, err
}

// RemoveStage removes the stages that a crash has left in the directory of a closed table, and reports whether there
// were any.
func RemoveStage(fs FS, dir string) (found bool, err error) {
	current, err := atomicfs.ReadMarker(fs, dir, markerName)
	if err != nil || current == "" {
		return false, err
	}
	err = removeFolders(Options{FS: fs, Dir: dir}, func(folder string) bool {
		found = found || folder > current
		return folder > current
	})
	return found, err
}
