package member

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/server/consensus/replica"
	"github.com/kvorum/kvorum/internal/server/consensus/wal"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// StoppedOptions name the data of a stopped member.
type StoppedOptions struct {
	Cluster, ID                    uint64
	TableDir, LogDir, SnapshotsDir string
	FloorFile                      string // see wal.Options.FloorFile; default: none
}

// Stopped is the state of a stopped member after everything in its log.
type Stopped struct {
	*state.Machine
	Log replica.Tail

	logLineage lineage.Lineage // see lineageFile
}

// Copy describes the data for a comparison with other data. If the table has lost its history ID, that of the log
// is used.
func (s *Stopped) Copy() lineage.Copy {
	v := s.View()
	c := lineage.Copy{Lineage: v.Lineage, Revision: int64(v.Revision), Term: s.Log.Term, Index: s.Log.Index}
	if c.ID.IsZero() && !s.logLineage.ID.IsZero() {
		c.Lineage = s.logLineage
	}
	return c
}

// ReadStopped passes the state of a stopped member to read, and changes nothing on the disk. The
// last entries of the log count as committed, because the member cannot know whether they
// are. If the table fails, goroutines may remain, and the process should end soon.
func ReadStopped(o StoppedOptions, read func(*Stopped) error) error {
	failed := make(tableFailure, 1)
	return failed.run(func() error {
		s, err := openStopped(o, failed, false)
		if err != nil {
			return err
		}
		defer s.Close()
		if err := checkWitness(s.View(), state.MemberID(o.ID), false); err != nil {
			return err
		}
		return read(s)
	})
}

// openStopped opens the table and applies the log. If verify is set, it reads all of the table first.
func openStopped(o StoppedOptions, failed tableFailure, verify bool) (*Stopped, error) {
	fs := newOverlay(vfs.Default)
	machine, err := openStoppedTable(o, fs, failed, verify)
	if err != nil {
		return nil, err
	}
	options := replica.Options[state.Outcome]{ID: o.ID, Accepted: accepted, Log: o.logOptions(fs)}
	tail, err := replica.Replay(stoppedMachine{machine, receivedSnapshots{fs: fs, dir: o.SnapshotsDir}}, options)
	if err != nil {
		return nil, errors.Join(err, machine.Close())
	}
	return &Stopped{machine, tail, lineageFile(options.Log.WAL).read()}, nil
}

func openStoppedTable(o StoppedOptions, fs *overlayFS, failed tableFailure, verify bool) (*state.Machine, error) {
	options := o.stateOptions(fs, failed)
	options.ReadOnly = true // so that a missing table is an error
	machine, err := state.Open(options)
	if err == nil {
		if err = verifyFiles(machine, verify); err == nil {
			_ = machine.Staging().Recover() // a snapshot that is needed and missing fails the replay
			err = machine.Activate()
		}
		if err != nil {
			err = errors.Join(err, machine.Close())
		}
	}
	if err != nil {
		return nil, fmt.Errorf("read the stored data in %s: %w", o.TableDir, err)
	}
	return machine, nil
}

func (o StoppedOptions) stateOptions(fs vfs.FS, failed tableFailure) state.Options {
	return state.Options{
		FS: fs, Dir: o.TableDir, NoCompactions: true,
		Cluster: state.ClusterID(o.Cluster), Member: state.MemberID(o.ID),
		Broken:  func(err error) { failed.report(fmt.Errorf("read the stored data in %s: %w", o.TableDir, err)) },
		Damaged: func(error) {}, // the read returns the error
	}
}

func (o StoppedOptions) logOptions(fs vfs.FS) replica.LogOptions {
	w := wal.Options{FS: fs, Dir: o.LogDir, FloorFile: o.FloorFile, Identity: logIdentity(o.Cluster, o.ID)}
	return replica.LogOptions{WAL: w, Committed: replica.RecordedCommit(w)}
}

// logIdentity is stored in each file of a log.
func logIdentity(cluster, member uint64) (id [16]byte) {
	binary.BigEndian.PutUint64(id[:8], cluster)
	binary.BigEndian.PutUint64(id[8:], member)
	return id
}

// accepted reports whether a membership change takes effect.
func accepted(out state.Outcome) bool { return out.Refusal == nil }

// stoppedMachine applies entries that nothing else depends on.
type stoppedMachine struct {
	*state.Machine
	received receivedSnapshots
}

func (m stoppedMachine) Apply(entries []replica.Entry) ([]state.Outcome, error) {
	return m.Machine.Apply(appendEntries(nil, entries))
}

func (m stoppedMachine) Applied() (applied, durable uint64) {
	i, d := m.Machine.Applied()
	return uint64(i), uint64(d)
}

func (m stoppedMachine) Configuration() []byte { return m.View().Configuration }

func (m stoppedMachine) Restore(at replica.Mark) error { return m.received.restore(m.Machine, at) }

// appendEntries appends entries in the form that the state applies.
func appendEntries(to []state.Entry, entries []replica.Entry) []state.Entry {
	for _, e := range entries {
		to = append(to, state.Entry{
			Index: state.Index(e.Index), Term: state.Term(e.Term),
			Commands: e.Commands, Configuration: e.Configuration, NeedsOutcomes: e.NeedsResults,
		})
	}
	return to
}
