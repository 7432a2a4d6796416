package syncdir

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/cli/clientcmd/child"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/folder"
	"github.com/kvorum/kvorum/internal/feature/release/subscriber"
	"github.com/kvorum/kvorum/internal/feature/services"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
)

// A job is files that share their keys and commands: those of the flags, or that of one resource of confd.
type job struct {
	// Immutable.
	root          string   // the prefix that is removed from keys to form their names
	prefixes      []string // the prefixes to follow; they begin with root, and do not overlap
	invalid       bool     // its template could not be parsed at the start
	selected      []string // for confd: the paths at or below which its keys are; nil: all keys
	outputs       []output
	check, reload string // commands; "": none

	usesServices atomic.Bool

	// Owned by the loop.
	attempted  bool
	err        error // the result of the last update
	current    bool  // it has written its files since the keys were last read in full
	unfinished bool  // it has replaced files or failed to reload them since its last successful update
	installed  bool  // the last update has replaced files or run the reload command
	restored   bool  // it has taken a candidate back, and has not reloaded since
	reverted   bool  // the last update has left the files as a restoration has made them
	withheld   bool  // the last update has kept the copy of a lost release
	candidate  int64 // the release that it is trying, or 0
	repair     repair
}

// repair decides when a job restores files that another program has deleted.
type repair struct {
	suspended bool      // the reload command removes files, so they are not restored until the next update
	last      time.Time // when files were last restored
	next      time.Time // when to search for deleted files again
}

func (j *job) target() string { return j.outputs[0].path() }

func (j *job) from() string { return strings.Trim(fmt.Sprintf("%q", j.prefixes), "[]") }

// selects reports whether templates see a key. For confd, /app includes /app/port but not /apple.
func (j *job) selects(key string) bool {
	return j.selected == nil || slices.ContainsFunc(j.selected, func(path string) bool {
		rest, ok := strings.CutPrefix(key, path)
		return ok && (rest == "" || rest[0] == '/' || path == "/")
	})
}

// needsRepair reports whether a file was deleted, and is to be restored.
func (j *job) needsRepair(logf logFunc) bool {
	now := time.Now()
	if !j.attempted || j.err != nil || j.repair.suspended || now.Before(j.repair.next) {
		return false
	}
	missing := j.missing()
	j.repair.next = now.Add(max(repairInterval, 100*time.Since(now))) // at most 1 % of the time
	if !missing {
		return false
	}
	// The command may remove files in the background. Restoring them would then run it endlessly.
	j.repair.suspended = j.reload != "" && now.Sub(j.repair.last) < retryInterval
	if j.repair.suspended {
		logf("%s: a restored file was deleted again after the reload. It is written at the next change.", j.target())
	}
	j.repair.last = now
	return !j.repair.suspended
}

func (j *job) missing() bool { return slices.ContainsFunc(j.outputs, output.missing) }

func (j *job) folderOf(keys *subscriber.Snapshot) folder.Folder {
	f := folder.Folder{Revision: keys.Revision, Prefix: j.root, Keys: make(map[string]folder.Entry, len(keys.Keys))}
	for key, value := range keys.Keys {
		f.Keys[key[len(j.root):]] = folder.Entry{Value: value}
	}
	return f
}

// update writes the files, and runs the reload command if any has changed.
func (j *job) update(ctx context.Context, s *syncer, keys *subscriber.Snapshot) error {
	j.current = j.current && !keys.Reset
	j.repair.suspended = false
	j.installed, j.reverted = false, false
	if keys.Err != nil {
		return keys.Err
	}
	j.logCandidate(s.logf, keys.Selection)
	if err := j.endTrial(ctx, s, keys); err != nil {
		return err
	}
	err := j.writeAll(ctx, s, keys)
	if err != nil && !j.restored {
		return err
	}
	// After a restoration, the service must leave the candidate even if the keys cannot be written.
	if err := j.runReload(ctx, s); err != nil {
		return err
	}
	j.unfinished = false
	return err
}

// writeAll makes the outputs match the keys.
func (j *job) writeAll(ctx context.Context, s *syncer, keys *subscriber.Snapshot) error {
	u := update{
		keys: j.folderOf(keys), first: !j.attempted, reset: !j.current, from: j.from(), logf: s.logf, vault: &s.vault,
		origin: originOf(keys.Lineage, j.prefixes), source: keys.Source, allowEmpty: s.allowEmpty, once: s.once,
		snapshotKeeps: func(recorded lineage.Source) (bool, error) { return keys.Keeps(ctx, recorded) },
		service: func(name string, tags ...string) ([]services.Instance, int64, error) {
			j.usesServices.Store(true)
			return s.services.instances(name, tags...)
		},
	}
	if keys.IsCandidate() {
		u.trial = j.trialOf(keys, keys.Release)
	} else if len(keys.Keys) > 0 {
		if keep, err := keys.Keeps(ctx, lineage.UnknownSource); keep {
			u.lost = cmp.Or(err, release.ErrLostRelease)
		}
	}
	if j.check != "" {
		u.check = func(src, dest string) error {
			command, _ := child.CheckCommand(j.check, src) // it was checked at the start
			if err := s.shell.run(ctx, command, "the check of "+dest); err != nil {
				return commandError{strings.ReplaceAll(err.Error(), src, dest)}
			}
			return nil
		}
	}
	// With a check, all outputs are replaced or none. Otherwise each is written before the next one is made, whose
	// template it may contain.
	together := 1
	if j.check != "" {
		together = len(j.outputs)
	}
	for outputs := range slices.Chunk(j.outputs, together) {
		if err := j.write(outputs, u); err != nil {
			return err
		}
	}
	j.current, j.reverted = true, false
	if keys.IsCandidate() {
		return nil
	}
	return j.storeOutline(keys.Outline)
}

// runReload runs the reload command if it is due.
func (j *job) runReload(ctx context.Context, s *syncer) error {
	if !j.marked() {
		j.restored = false
		return nil
	}
	j.installed = true
	if err := s.shell.run(ctx, j.reload, "the reload of "+j.target()); err != nil {
		j.unfinished = true
		return commandError{err.Error()}
	}
	j.restored, j.repair.suspended = false, j.missing()
	return j.unmark()
}

// write prepares outputs, and replaces them if that has succeeded for all.
func (j *job) write(outputs []output, u update) error {
	var changes []change
	for _, o := range outputs {
		c, err := o.prepare(u)
		if err != nil {
			return err
		}
		if c != nil {
			defer c.discard()
			changes = append(changes, c)
		}
	}
	return j.commit(changes)
}

// commit replaces files. A mark on the disk precedes the first replacement, and remains until the reload command
// has succeeded, so that the command runs even after a crash or a power loss.
func (j *job) commit(changes []change) error {
	if len(changes) == 0 {
		return nil
	}
	due := j.marked()
	if !due && j.reload != "" {
		first := j.outputs[0]
		if err := cmp.Or(first.makeTree(), first.mark().set()); err != nil {
			return err
		}
	}
	var err error
	for _, c := range changes {
		var changed bool
		changed, err = c.commit()
		due, j.unfinished = due || changed, j.unfinished || changed
		j.installed, j.reverted = j.installed || changed, j.reverted && !changed
		if err != nil {
			break
		}
	}
	if !due && j.reload != "" {
		return cmp.Or(err, j.unmark())
	}
	return err
}

func (j *job) marked() bool { return j.reload != "" && j.outputs[0].mark().exists() }

func (j *job) unmark() error { return j.outputs[0].mark().remove() }

// commandError is the failure of a check or reload command.
type commandError struct{ text string }

func (e commandError) Error() string { return e.text }

// failure returns the error with which the command exits after the last update, or nil.
func (j *job) failure() error {
	switch d, _ := j.outputs[0].(*directory); {
	case errors.Is(j.err, errNothingToWrite):
		return &exit.Failure{
			Code: exit.NotFound,
			Err:  fmt.Errorf("there are no keys below %s, so %s was not written", j.from(), j.target()),
			Hint: "If the folder and the cluster are the right ones, add --allow-empty.",
		}
	case errors.Is(j.err, folder.ErrNoKeys):
		remedy := "add --allow-empty"
		if d != nil {
			remedy = "delete the files yourself"
		}
		return &exit.Failure{
			Code: exit.NotFound,
			Err:  fmt.Errorf("there are no keys below %s, so %s stays unchanged", j.from(), j.target()),
			Hint: "If the folder and the cluster are the right ones, " + remedy + ".",
		}
	case errors.Is(j.err, release.ErrLostRelease):
		return &exit.Failure{Code: exit.NotFound, Err: fmt.Errorf("%s stays unchanged: %w", j.target(), j.err), Hint: j.overrideHint()}
	case errors.As(j.err, new(commandError)):
		return &exit.Failure{Code: exit.Error, Err: j.err}
	case j.err != nil && j.invalid:
		return &exit.Failure{Code: exit.InvalidInput, Err: j.err}
	case j.err != nil:
		return &exit.Failure{Code: exit.IO, Err: j.err}
	case d != nil && len(d.left) > 0:
		err := fmt.Errorf("%s no file: the name is too long", printer.Plural(len(d.left), "key has", "keys have"))
		return &exit.Failure{Code: exit.IO, Err: err}
	}
	return nil
}
