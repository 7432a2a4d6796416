package folder

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"

	"github.com/kvorum/kvorum/internal/system/durable"
)

const journalIndex = ".index"

// A journal is an open Undo. Its exported fields are the format of the index, which later versions must keep reading.
type journal struct {
	Trial  Trial                    `json:"trial"`
	Paths  map[string]int           `json:"paths"`            // the number of each path's original; 0: it did not exist
	Copies map[string]*durable.Copy `json:"copies,omitempty"` // by path

	undo Undo
	root *os.Root // Undo.dir
	name string   // of the directory with the index and the links; "": none
	dir  *os.Root // that directory, or nil

	unstored []string // the paths whose copies stay out of the index, because it is less protected than their mounts
}

// open returns a journal without a trial if there is none. The caller closes it.
func (u Undo) open(root *os.Root) (*journal, error) {
	if j := u.vault.memory[u.id]; j != nil {
		j.attach(root)
		return j, nil
	}
	for _, name := range u.vault.find(u) {
		j := &journal{undo: u, name: name}
		j.attach(root)
		if err := j.read(); err != nil || j.Trial != (Trial{}) {
			return j.unless(err)
		}
		j.close()
	}
	return &journal{undo: u, root: root}, nil
}

// create returns an empty journal. The caller closes it.
func (u Undo) create(root *os.Root, t Trial) *journal {
	j := &journal{Trial: t, Paths: map[string]int{}, undo: u, name: u.vault.create(u)}
	j.attach(root)
	return j
}

func (j *journal) attach(root *os.Root) {
	j.root, j.dir = root, nil
	if j.name != "" {
		j.dir, _ = os.OpenRoot(j.name) // without it, the journal stays in memory
	}
}

// unless returns the journal, or closes it after an error.
func (j *journal) unless(err error) (*journal, error) {
	if err != nil {
		j.close()
		return nil, err
	}
	return j, nil
}

// close does nothing if j is nil.
func (j *journal) close() {
	if j != nil && j.dir != nil {
		j.dir.Close()
		j.dir = nil
	}
}

// read loads the index, if there is one.
func (j *journal) read() error {
	if j.dir == nil {
		return nil
	}
	text, err := j.dir.ReadFile(journalIndex)
	if err == nil {
		err = json.Unmarshal(text, j)
	}
	if err != nil && !isAbsent(err) {
		return fmt.Errorf("cannot read %s; delete it to give up the files that a candidate has replaced: %w",
			filepath.Join(j.dir.Name(), journalIndex), err)
	}
	return nil
}

// write makes the index and the links durable. If it cannot, the journal stays in memory: a full disk elsewhere must not fail
// a release.
func (j *journal) write() {
	v := j.undo.vault
	if j.dir == nil {
		v.remember(j, fmt.Errorf("none of these directories is writable, outside the service's, and as protected: %s",
			strings.Join(v.Dirs, ", ")))
		return
	}
	index := *j
	if len(j.unstored) > 0 {
		index.Copies = maps.Clone(j.Copies)
		for _, name := range j.unstored {
			delete(index.Copies, name)
		}
		v.remember(j, fmt.Errorf("%s is more protected than %s", j.at(j.unstored[0]), j.name))
	}
	text, _ := json.Marshal(index) // the names of files are valid text
	err := durable.SyncDir(j.name)
	if err == nil {
		err = replaceDurably(durable.Replacer{}, j.dir, journalIndex, text)
	}
	if err != nil {
		_ = j.dir.Remove(journalIndex) // an outdated one would restore only some paths
		v.remember(j, err)
	}
}

// at returns a path in the service's tree.
func (j *journal) at(name string) durable.Path { return durable.Path{Root: j.root, Name: name} }

// slot returns the place of a link or a moved directory. j.dir must not be nil.
func (j *journal) slot(number int) durable.Path {
	return durable.Path{Root: j.dir, Name: fmt.Sprint(".", number)}
}

// stored describes the link or the moved directory of a path. It returns nil if there is none.
func (j *journal) stored(name string) fs.FileInfo {
	_, info := j.original(name)
	return info
}

// original is stored, and also returns the place.
func (j *journal) original(name string) (durable.Path, fs.FileInfo) {
	number := j.Paths[name]
	if number == 0 {
		return durable.Path{}, nil
	}
	if j.dir != nil {
		if info, err := j.slot(number).Lstat(); err == nil {
			return j.slot(number), info
		}
	}
	if c := j.Copies[name]; c != nil && c.Mode.IsDir() {
		if info, err := j.aside(number).Lstat(); err == nil && info.IsDir() {
			return j.aside(number), info
		}
	}
	return durable.Path{}, nil
}

// save records the paths that are about to change for the first time. j may be nil.
func (j *journal) save(paths []string) error {
	if j == nil {
		return nil
	}
	known := len(j.Paths)
	for _, name := range paths {
		if _, ok := j.Paths[name]; ok {
			continue
		}
		number := len(j.Paths) + 1
		switch err := j.keep(name, number, j.at(name)); {
		case isAbsent(err):
			number = 0
		case errors.Is(err, fs.ErrPermission): // the file of another user is written again from its key
		case err != nil:
			return fmt.Errorf("saving %s for a rollback: %w", j.at(name), err)
		}
		j.Paths[name] = number
	}
	if len(j.Paths) > known {
		j.write()
	}
	return nil
}

// keep links or copies the original of a path. A directory stays where it is until setAside.
func (j *journal) keep(name string, number int, original durable.Path) error {
	if j.dir != nil {
		_ = j.dir.Remove(j.slot(number).Name) // a crash may have left one that the index does not name
	}
	info, err := original.Lstat()
	if err != nil {
		return err
	}
	if j.dir != nil && !info.IsDir() && original.Link(j.slot(number)) == nil {
		return nil
	}
	c, err := original.Copy()
	if c != nil {
		if j.Copies == nil {
			j.Copies = map[string]*durable.Copy{}
		}
		j.Copies[name] = c
		if j.dir != nil && c.Mode.IsRegular() && durable.VolumeOf(original.String()).Protection > durable.VolumeOf(j.name).Protection {
			j.unstored = append(j.unstored, name)
		}
	}
	return err
}

func (j *journal) moveIn(name string, dir durable.Path) bool {
	return j.dir != nil && j.Paths[name] != 0 && j.stored(name) == nil && dir.Rename(j.slot(j.Paths[name])) == nil
}

// discard closes the journal, and removes it.
func (j *journal) discard() (err error) {
	j.close()
	delete(j.undo.vault.memory, j.undo.id)
	for _, name := range j.undo.vault.find(j.undo) {
		parent, openErr := os.OpenRoot(filepath.Dir(name))
		if openErr != nil {
			return openErr
		}
		err = cmp.Or(err, removeJournal(parent, filepath.Base(name)))
		parent.Close()
	}
	if err == nil && j.root != nil && j.undo.file == "" {
		removeAsides(j.root)
	}
	return err
}

// removeJournal removes the index first, because one that has lost some originals would restore only the others.
func removeJournal(parent *os.Root, name string) error {
	err := parent.Remove(name + "/" + journalIndex)
	if err == nil {
		err = durable.SyncDir(filepath.Join(parent.Name(), name))
	}
	if err != nil && !isAbsent(err) {
		return err
	}
	return parent.RemoveAll(name)
}
