package state

import (
	"errors"

	"github.com/kvorum/kvorum/internal/server/storage/state/internal/table"
)

// File is a file of rows of a state machine's table.
type File = table.File

// ErrNoRoom is wrapped by an Options.FS that rejects a write of a compaction for lack of space. The state machine remains
// usable.
var ErrNoRoom = table.ErrNoRoom

// onDisk calls f with the table, unless that is in memory. It is not an error if Restore replaces
// the table in the meantime.
func (m *Machine) onDisk(f func(table.OnDisk) error) error {
	v := m.View()
	t, ok := v.core.table.(table.OnDisk)
	if !ok {
		return nil
	}
	if err := f(t); !errors.Is(err, table.ErrClosed) || m.View().core == v.core {
		return err
	}
	return nil
}

// Activate makes a state machine writable that was opened with Options.ReadOnly. It must not run
// concurrently with other methods.
func (m *Machine) Activate() error {
	if !m.options.ReadOnly {
		return nil
	}
	if err := m.onDisk(table.OnDisk.Activate); err != nil {
		return err
	}
	m.options.ReadOnly = false
	m.registerMetrics(m.options.Metrics)
	return m.checkOwner(m.View().core.table, m.View())
}

// Files returns the files of rows.
func (m *Machine) Files() (files []File, err error) {
	err = m.onDisk(func(t table.OnDisk) (err error) {
		files, err = t.Files()
		return err
	})
	return files, err
}

// Verify verifies all checksums in a file, unless the table no longer needs the file. It also
// passes an error of the file to Options.Damaged.
func (m *Machine) Verify(f File) error { return m.VerifyInSteps(f, func(int) {}) }

// VerifyInSteps is Verify, but calls step with the size of each read. It may block.
func (m *Machine) VerifyInSteps(f File, step func(bytes int)) error {
	return m.onDisk(func(t table.OnDisk) error { return t.Verify(f, step) })
}

// KeepFilesOpen opens new files of the table, as far as Options.FilesMax allows, so that Snapshot
// still works if they are deleted by accident. Calls must not be concurrent.
func (m *Machine) KeepFilesOpen() error { return m.onDisk(table.OnDisk.KeepOpen) }

// ExtendLastFile prepares a Flush of few changes, so that it does not add another small file.
func (m *Machine) ExtendLastFile() error { return m.onDisk(table.OnDisk.ExtendLastFile) }

// blockLookups returns the counters of the table's block cache. Restore resets them.
func (m *Machine) blockLookups() (hits, misses int64) {
	if t, ok := m.View().core.table.(table.OnDisk); ok {
		return t.CacheLookups()
	}
	return 0, 0
}

// DiscardRestore removes the files of an interrupted Restore from the directory of a closed state machine, and reports
// whether there were any. Open does that too, unless it is read-only.
func DiscardRestore(fs FS, dir string) (found bool, err error) { return table.RemoveStage(fs, dir) }
