package member

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/kvorum/kvorum/internal/server/consensus/replica"
	"github.com/kvorum/kvorum/internal/server/consensus/wal"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// Salvaged is the newest state that can be read from the data of a stopped member.
type Salvaged struct {
	Stopped
	Cluster, ID uint64

	Damage  []error  // what is wrong with the files; none if they are intact
	Missing []string // what the state lacks that the member had, or may have had

	// Holes is set if changes before the last one are missing: the cluster never had this state.
	Holes bool
}

// Salvage is like ReadStopped, but also accepts damaged data. If the IDs in o are 0 or wrong, it
// takes those of the log. It uses the first of these sources that lacks nothing, or else the one
// that reaches the highest revision, each with the entries of the log that follow it:
//
//  1. the table, if all of its rows can be read;
//  2. the genesis, or a snapshot that was received and not yet restored;
//  3. the table before its last flushes and compactions, as in a copy of a running member, which
//     may lack the newest files;
//  4. those rows of the table that can be read, which it collects in a temporary directory.
func Salvage(o StoppedOptions, read func(*Salvaged) error) error {
	s := salvager{o: o, failed: make(tableFailure, 1)}
	return s.failed.run(func() error {
		defer s.close()
		best, err := s.best()
		if err != nil {
			return err
		}
		if err := checkWitness(best.View(), state.MemberID(s.o.ID), false); err != nil {
			return err
		}
		best.Cluster, best.ID, best.Damage = cmp.Or(s.o.Cluster, uint64(best.View().Cluster)), s.o.ID, s.damage
		best.logLineage = lineageFile(s.o.logOptions(vfs.Default).WAL).read()
		return read(best)
	})
}

type salvager struct {
	o      StoppedOptions
	failed tableFailure
	damage []error

	machines []*state.Machine
	temp     string
}

func (s *salvager) close() {
	for _, m := range s.machines {
		_ = m.Close() // its changes are discarded
	}
	if s.temp != "" {
		_ = os.RemoveAll(s.temp)
	}
}

func (s *salvager) best() (best *Salvaged, err error) {
	s.identify()
	if s.o.Cluster != 0 {
		intact, err := openStopped(s.o, s.failed, true)
		if err == nil {
			s.machines = append(s.machines, intact.Machine)
			return &Salvaged{Stopped: *intact}, nil
		}
		if !isDamage(err) || errors.As(err, new(*wal.FormatError)) {
			return nil, err
		}
		s.damage = append(s.damage, err)
	}
	var reasons []string
	for i, source := range []func() (*Salvaged, error){s.fromTable, s.fromLog, s.fromEarlierTable, s.fromRows} {
		next, err := source()
		if err != nil {
			reasons = append(reasons, err.Error())
			continue
		}
		if best == nil || next.View().Revision > best.View().Revision || len(next.Missing) == 0 {
			best = next
		}
		onlyLog := i == 0 && len(s.damage) > 0 && replica.LogDamaged(s.damage[len(s.damage)-1])
		if len(next.Missing) == 0 || onlyLog {
			break
		}
	}
	if best == nil {
		return nil, fmt.Errorf("nothing can be read from it: %s", strings.Join(reasons, "; "))
	}
	return best, nil
}

// identify takes the IDs from the log, unless the table confirms those of the caller.
func (s *salvager) identify() {
	identity, found := wal.ReadIdentity(wal.Options{Dir: s.o.LogDir})
	if !found || identity == logIdentity(s.o.Cluster, s.o.ID) {
		return
	}
	if s.o.Cluster != 0 {
		m, err := openStoppedTable(s.o, newOverlay(vfs.Default), s.failed, false)
		if err == nil {
			_ = m.Close() // its changes are discarded
			return
		}
		s.damage = append(s.damage,
			fmt.Errorf("the log does not belong to member %x of cluster %x", s.o.ID, s.o.Cluster))
	}
	s.o.Cluster, s.o.ID = binary.BigEndian.Uint64(identity[:8]), binary.BigEndian.Uint64(identity[8:])
}

func (s *salvager) fromTable() (*Salvaged, error) {
	fs := newOverlay(vfs.Default)
	if err := state.MendTable(s.o.stateOptions(fs, s.failed)); err != nil {
		return nil, err
	}
	return s.fromTableIn(fs)
}

// rewindsMax is how many flushes and compactions fromEarlierTable undoes.
const rewindsMax = 500

func (s *salvager) fromEarlierTable() (*Salvaged, error) {
	fs := newOverlay(vfs.Default)
	options := s.o.stateOptions(fs, s.failed)
	options.ReadOnly = true
	for rewinds := range rewindsMax {
		if m, err := state.Open(options); err == nil {
			if err := m.Close(); err != nil || rewinds == 0 { // if the table opens without a rewind, fromTable has tried it
				break
			}
			return s.fromTableIn(fs)
		}
		if rewound, err := state.RewindTable(options); err != nil || !rewound {
			break
		}
	}
	return nil, errors.New("the storage engine has no intact earlier state")
}

func (s *salvager) fromTableIn(fs *overlayFS) (*Salvaged, error) {
	m, err := openStoppedTable(s.o, fs, s.failed, true)
	if err != nil {
		return nil, err
	}
	s.machines = append(s.machines, m)
	s.restoreReceived(m)
	if m.View().Index == 0 {
		return nil, errors.New("the storage engine is empty")
	}
	return s.replay(m)
}

func (s *salvager) fromLog() (*Salvaged, error) {
	m, err := state.Open(s.o.stateOptions(vfs.NewMem(), s.failed))
	if err != nil {
		return nil, err
	}
	s.machines = append(s.machines, m)
	s.restoreReceived(m)
	if m.View().Index > 0 {
		return s.replay(m)
	}
	log, err := s.readLog(1)
	if err != nil {
		return nil, err
	}
	var initialMembers []state.Member
	for _, id := range log.Genesis.GetVoters() {
		initialMembers = append(initialMembers, state.Member{ID: state.MemberID(id)})
	}
	errStart := errors.New("the log does not reach back to an empty store")
	if len(initialMembers) == 0 {
		return nil, errStart
	}
	if err := m.Bootstrap(Genesis(s.o.Cluster, initialMembers)); err != nil {
		return nil, err
	}
	first := m.View().Format
	salvaged, err := s.apply(m, log)
	// Only a cluster that was bootstrapped empty begins with the first format and raises it step by
	// step. The genesis of a restored one contains keys that are in no log.
	if err == nil && m.View().Format == first {
		return nil, errStart
	}
	return salvaged, err
}

func (s *salvager) fromRows() (_ *Salvaged, err error) {
	if s.temp, err = os.MkdirTemp("", "kvorum-recover"); err != nil {
		return nil, err
	}
	options := s.o.stateOptions(vfs.Default, s.failed)
	options.Dir = s.temp
	m, loss, err := state.Salvage(options, s.o.TableDir)
	if err != nil {
		return nil, err
	}
	s.machines = append(s.machines, m)
	salvaged := &Salvaged{Stopped: Stopped{Machine: m}}
	if !loss.Position {
		if salvaged, err = s.replay(m); err != nil {
			return nil, err
		}
	}
	holes := describeLoss(loss, m.View().Revision)
	salvaged.Missing, salvaged.Holes = append(holes, salvaged.Missing...), len(holes) > 0
	return salvaged, nil
}

// restoreReceived restores the newest received snapshot that is intact and newer than the state.
func (s *salvager) restoreReceived(m *state.Machine) {
	area := m.Staging()
	for _, at := range slices.Backward(area.Staged()) {
		if area.Install(at) == nil {
			break
		}
	}
	names, _ := vfs.Default.List(s.o.SnapshotsDir) // see receivedSnapshots
	slices.Sort(names)
	for _, name := range slices.Backward(names) {
		if f, err := os.Open(vfs.Default.PathJoin(s.o.SnapshotsDir, name)); err == nil {
			err = m.Restore(f)
			f.Close()
			if err == nil {
				return
			}
		}
	}
}

func (s *salvager) readLog(applied state.Index) (replica.SalvagedLog, error) {
	options := s.o.logOptions(vfs.Default)
	options.Applied = uint64(applied)
	return replica.SalvageLog(options)
}

func (s *salvager) replay(m *state.Machine) (*Salvaged, error) {
	log, err := s.readLog(m.View().Index)
	if err != nil {
		return nil, err
	}
	return s.apply(m, log)
}

func (s *salvager) apply(m *state.Machine, log replica.SalvagedLog) (*Salvaged, error) {
	tail, err := replica.ReplaySalvaged(stoppedMachine{Machine: m}, uint64(m.View().Term), log, accepted)
	if err != nil {
		return nil, err
	}
	salvaged := &Salvaged{Stopped: Stopped{Machine: m, Log: tail}}
	revision := m.View().Revision
	switch {
	case log.Last > tail.Index:
		entries := fmt.Sprintf("entries %d to %d", tail.Index+1, log.Last)
		if log.Truncated {
			entries += ", and any later ones"
		}
		salvaged.Missing = []string{fmt.Sprintf(
			"all changes after revision %d (%s): entry %d cannot be read, and later entries depend on it",
			revision, entries, tail.Index+1)}
	case log.Truncated:
		salvaged.Missing = []string{fmt.Sprintf(
			"any changes after revision %d (entry %d): the end of the log cannot be read", revision, tail.Index)}
	}
	return salvaged, nil
}

// describeLoss returns a phrase for each kind of loss. last is the last revision that is left.
func describeLoss(loss state.Loss, last state.Revision) (missing []string) {
	const effect = "the keys that they changed have earlier values, are absent, or exist although they were deleted"
	var ranges []string
	for _, r := range loss.Revisions {
		if r[0] == r[1] {
			ranges = append(ranges, fmt.Sprint(r[0]))
		} else {
			ranges = append(ranges, fmt.Sprintf("%d to %d", r[0], r[1]))
		}
	}
	if len(ranges) > 0 {
		missing = append(missing, fmt.Sprintf("changes in revisions %s: %s", strings.Join(ranges, ", "), effect))
	}
	if loss.Unchecked > 0 {
		missing = append(missing, fmt.Sprintf(
			"possibly changes up to revision %d, which cannot be distinguished from compacted ones", loss.Unchecked))
	}
	if loss.Metadata {
		missing = append(missing, fmt.Sprintf("possibly users, roles and leases: AUTHENTICATION MAY BE DISABLED, "+
			"and keys whose lease is lost expire after %d seconds", state.SalvagedLeaseSeconds))
	}
	if loss.Position {
		missing = append(missing, fmt.Sprintf(
			"any changes after revision %d: it is unknown which entries of the log follow it", last))
	}
	return missing
}
