package member

import (
	"errors"
	"fmt"
	"os"

	"github.com/kvorum/kvorum/internal/server/consensus/replica"
	"github.com/kvorum/kvorum/internal/server/storage/failstop"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/wake"
)

// A start has two phases, so that one that is refused changes nothing. The first opens the table
// read-only, replays the log, and checks both. Only then does activate make the table writable,
// and the log starts its next segment.

// rejoinAdvice ends the errors of a member whose data cannot be used.
const rejoinAdvice = "run 'kvorum rejoin' to add it again as a new member"

var errLogLost = errors.New("this member has lost its log and must not vote under its identity; " + rejoinAdvice)

// checkLogExists returns an error if a member that has run has no directory for its log.
func (o *Options) checkLogExists() error {
	dir := o.Replica.Log.WAL.Dir
	files, err := o.FS.List(dir)
	noLog := errors.Is(err, os.ErrNotExist) || (err == nil && len(files) == 0)
	if !o.Fresh && noLog {
		return fmt.Errorf("%s is missing or empty: if --wal-dir was changed, undo that; if it is on a disk that is not mounted, "+
			"mount it; otherwise %w", dir, errLogLost)
	}
	return nil
}

// openTable opens the table, read-only unless this start creates it.
func (o *Options) openTable(s *storage) (*state.Machine, error) {
	options := o.stateOptions(guardedFS{o.FS, s.lost}, s.tableFailed)
	options.FS = budgetedFS{options.FS, s.budget}
	options.ReadOnly = !o.Fresh || o.Restored
	options.Damaged = s.reportDamage
	options.Working = func(what string, begins bool) {
		o.Latency.Working(what, begins)
		if !begins {
			wake.Up(s.newFiles)
		}
	}
	machine, err := state.Open(options)
	if err != nil {
		return nil, o.unusableTable(err, nil)
	}
	suspect := o.isSuspect()
	if suspect {
		o.Log.Info("verifying all stored data, because damage was found before this start", "dir", options.Dir)
	}
	if err := verifyFiles(machine, suspect); err != nil {
		return nil, errors.Join(o.unusableTable(err, machine.View()), machine.Close())
	}
	return machine, nil
}

// unusableTable returns the error for a table that the member cannot start with. view may be nil.
func (o *Options) unusableTable(err error, view *state.View) error {
	if o.Fresh || !isDamage(err) {
		return tableError(o.State.Dir, err)
	}
	return &damagedTable{o.State.Dir, err, view}
}

// openReplica opens the log, and activates the table if the two match.
func (m *Member) openReplica() (err error) {
	options := m.replicaOptions()
	options.Log.Verified = m.activate
	m.replica, err = replica.Open(m.applied, options)
	var damaged *damagedTable
	switch {
	case errors.As(err, &damaged):
		return damaged
	case errors.Is(err, replica.ErrLogGap):
		return m.o.unusableTable(err, m.View())
	case replica.LogDamaged(err):
		return &damagedLog{err, failstop.RejoinURLs(m.View(), state.MemberID(m.o.ID))}
	}
	return err
}

// damagedLog is the error of a start with a damaged log. The caller adds the remedy, which depends on its settings.
type damagedLog struct {
	error
	peerURLs []string
}

func (d *damagedLog) Unwrap() error { return d.error }

// RejoinURLs returns the peer URLs of the members through which this one can rejoin.
func (d *damagedLog) RejoinURLs() []string { return d.peerURLs }

// activate makes the last checks of a start, and then its first changes.
func (m *Member) activate(log replica.LogSummary) error {
	o, view := &m.o, m.View()
	if log.Mark.Index > uint64(view.Index) {
		// Either a crash has interrupted the restore of a snapshot, or the table has lost data.
		if err := m.snapshots.received.find(m.machine, entryIDOf(log.Mark), m.storage.budget); err != nil {
			err = fmt.Errorf("it is at entry %d, but the log continues entry %d: %w", view.Index, log.Mark.Index, err)
			return o.unusableTable(err, view)
		}
	}
	if err := m.machine.Activate(); err != nil {
		return tableError(o.State.Dir, err)
	}
	if o.isSuspect() {
		return o.FS.Remove(o.suspectFile())
	}
	return nil
}

// watchDirectory is the last step of a start. From then on, damaged files or a lost data directory stop the member.
func (s *storage) watchDirectory(o *Options) error {
	if o.Dir != "" {
		d, err := openDirectory(o.Dir, o.State.Dir, o.Replica.Log.WAL.Dir)
		if err != nil {
			return err
		}
		s.directory.Store(d)
	}
	s.opened.Store(true)
	return nil
}
