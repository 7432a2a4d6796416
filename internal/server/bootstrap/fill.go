package bootstrap

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/datadir"
)

// Fill makes the data directory of a member that begins with the data of another store.
// load writes them and finishes the Loader. If the disk fails, load may never return, and the
// process should end soon.
//
// The directory must be empty or not exist. After an error it is unchanged. After a crash, no server starts on it,
// and Fill can be repeated. If the repetition fails, the directory stays marked as unfinished, because a server would
// otherwise mistake it for a new member's.
func Fill(path string, id Identity, load func(*state.Machine, *state.Loader) error) error {
	return fill(path, datadir.Find(path), id, load)
}

// FillForEtcd is Fill for etcd's tools. An empty directory gets etcd's layout.
func FillForEtcd(path string, id Identity, load func(*state.Machine, *state.Loader) error) error {
	names, err := (&DataDir{Path: path}).content()
	if err == nil && (len(names) == 0 || slices.Equal(names, []string{datadir.Member})) {
		return fill(path, filepath.Join(path, datadir.Member), id, load)
	}
	return Fill(path, id, load)
}

// fill writes the files of the member to path, which is dataDir or the subdirectory of etcd's layout.
func fill(dataDir, path string, id Identity, load func(*state.Machine, *state.Loader) error) (err error) {
	var created []string
	for _, dir := range []string{path, dataDir} {
		if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) {
			created = append(created, dir)
		}
	}
	d := &DataDir{Path: path}
	if err := d.checkFree(dataDir); err != nil {
		return err
	}
	if err := d.create(); err != nil {
		return err
	}
	defer d.Close()
	// Another process may have filled the directory before it was locked.
	if err := d.checkFree(dataDir); err != nil {
		return err
	}
	before := d.Identity // zero, or unfinished
	defer func() {
		if err != nil {
			err = errors.Join(err, d.abandon(before))
			os.Remove(filepath.Join(path, lockName))
			if path != dataDir && !before.Unfinished {
				os.Remove(filepath.Join(path, datadir.Snap))
			}
			for _, dir := range created {
				os.Remove(dir)
			}
		}
	}()

	if err := d.clear(); err != nil {
		return err
	}
	id.Unfinished, id.Restored, id.Replaced = true, true, before.Replaced
	if err := d.SaveIdentity(id); err != nil {
		return err
	}
	if path != dataDir { // from now on, datadir.Find leads to the unfinished identity
		if err := mark(path); err != nil {
			return err
		}
	}
	if err := fillTable(filepath.Join(path, datadir.Table), id, load); err != nil {
		return err
	}
	id.Unfinished, id.Replaced = false, ""
	if err := d.SaveIdentity(id); err != nil {
		return err
	}
	if before.Replaced != "" {
		// The operator will delete the replaced data. The audit log returns only now, because a failed Fill deletes all content.
		_ = moveEntries(filepath.Join(path, before.Replaced), path, isAuditLog) // otherwise it stays with that data
	}
	_ = d.KeepEtcdLayout(dataDir, true) // the server tries again, and reports a failure
	return nil
}

// fillTable runs loadTable. It returns an error even if the table blocks on a failed or full disk.
func fillTable(dir string, id Identity, load func(*state.Machine, *state.Loader) error) error {
	done, failed := make(chan error, 1), make(chan error, 1)
	go func() {
		done <- loadTable(dir, id, load, func(err error) {
			failed <- err
			select {} // the table would retry forever
		})
	}()
	select {
	case err := <-done:
		return err
	case err := <-failed:
		return err
	}
}

func loadTable(dir string, id Identity, load func(*state.Machine, *state.Loader) error, broken func(error)) (err error) {
	m, err := state.Open(state.Options{
		Dir: dir, Cluster: state.ClusterID(id.Cluster), Member: state.MemberID(id.Member),
		MemtableBytes: 16 << 20, // needs a sixth less CPU time than the default
		Broken:        broken,
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, m.Close()) }()
	l, err := m.Load()
	if err != nil {
		return err
	}
	defer l.Close()
	return load(m, l)
}

// content lists the directory, without the entries that an unused data directory may have.
func (d *DataDir) content() (names []string, err error) {
	entries, err := os.ReadDir(d.Path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, e := range entries {
		switch name := e.Name(); {
		case name == lockName, name == reserveName, name == datadir.Identity+newSuffix, datadir.IsEarlierContent(name):
		case d.isMark(name):
		case name == "lost+found": // a new file system has it
		default:
			names = append(names, name)
		}
	}
	return names, err
}

// checkFree returns an error if the directory has content, except from an interrupted Fill. The error names
// the directory as dataDir.
func (d *DataDir) checkFree(dataDir string) error {
	if from, err := d.interruptedMove(); from != "" || err != nil {
		return fmt.Errorf("data-dir %q contains the data of a cluster that \"kvorum restore\" was about to replace: run that command again", dataDir)
	}
	d.Identity = Identity{}
	names, err := d.content()
	if err == nil && len(names) > 0 {
		_ = d.read() // sets d.Identity.Unfinished although it returns an error in that case
	}
	if err != nil || (len(names) > 0 && !d.Identity.Unfinished) {
		return fmt.Errorf("data-dir %q not empty or could not be read: choose another one", dataDir)
	}
	return nil
}

func isIdentity(name string) bool { return name == datadir.Identity }

// abandon deletes what Fill has written. The identity comes last: until then, the directory is
// recognized as unfinished.
func (d *DataDir) abandon(before Identity) error {
	if err := d.clear(); err != nil {
		return err
	}
	if before.Unfinished {
		return d.SaveIdentity(before)
	}
	return os.RemoveAll(d.identityFile())
}

// clear deletes the content except the identity.
func (d *DataDir) clear() error {
	names, err := d.content()
	for _, name := range append(slices.DeleteFunc(names, isIdentity), datadir.Identity+newSuffix) {
		if err == nil {
			err = os.RemoveAll(filepath.Join(d.Path, name))
		}
	}
	if err != nil {
		return fmt.Errorf("empty data directory: %w", err)
	}
	return nil
}
