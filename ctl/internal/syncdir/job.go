package syncdir

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/ctl/internal/exit"
	"github.com/kvorum/kvorum/ctl/internal/printer"
	"github.com/kvorum/kvorum/ctl/internal/syncdir/internal/render"
	"github.com/kvorum/kvorum/internal/base/durable"
	"github.com/kvorum/kvorum/internal/client/folder"
	"github.com/kvorum/kvorum/internal/client/services"
)

// A job is files that share their keys and commands: those of the flags, or that of one resource of confd.
type job struct {
	// Immutable.
	root          string   // is removed from the keys to form their names
	prefixes      []string // that it follows; they begin with root, and do not overlap
	confd         bool
	invalid       bool     // its template could not be parsed at the start
	selected      []string // for confd: the paths at or below which its keys are
	outputs       []output
	check, reload string // commands; "": none

	usesServices atomic.Bool

	// Owned by the loop.
	attempted bool
	hadKeys   bool      // at any time
	orphaned  bool      // its keys have disappeared together with their store
	current   bool      // it has written its files since the keys were last read in full
	moved     bool      // the reload command has removed files, so they are not restored
	restored  time.Time // when it last restored deleted files
	err       error     // of the last update
	again     time.Time // of a retry or refresh; zero: none
	repair    time.Time // of the next search for deleted files
}

func (j *job) target() string { return j.outputs[0].path() }

func (j *job) from() string { return strings.Trim(fmt.Sprintf("%q", j.prefixes), "[]") }

// selects reports whether templates see a key. For confd, /app includes /app/port but not /apple.
func (j *job) selects(key string) bool {
	return !j.confd || slices.ContainsFunc(j.selected, func(path string) bool {
		rest, ok := strings.CutPrefix(key, path)
		return ok && (rest == "" || rest[0] == '/' || path == "/")
	})
}

// needsUpdate reports whether a retry or refresh is due, or a file was deleted.
func (j *job) needsUpdate(logf logFunc) bool {
	now := time.Now()
	if !j.again.IsZero() && !now.Before(j.again) {
		j.again = time.Time{}
		return true
	}
	if !j.attempted || j.err != nil || j.moved || now.Before(j.repair) {
		return false
	}
	missing := j.missing()
	j.repair = now.Add(max(repairInterval, 100*time.Since(now))) // at most 1 % of the time
	if !missing {
		return false
	}
	// The command may remove files in the background. Restoring them would then run it endlessly.
	if j.moved = j.reload != "" && now.Sub(j.restored) < retryInterval; j.moved {
		logf("%s: a restored file was deleted again after the reload. It is written at the next change.", j.target())
	}
	j.restored = now
	return !j.moved
}

func (j *job) missing() bool { return slices.ContainsFunc(j.outputs, output.missing) }

// update writes the files, and runs the reload command if any has changed.
func (j *job) update(ctx context.Context, s *syncer, keys *snapshot) error {
	j.current = j.current && !keys.reset
	j.hadKeys = j.hadKeys || len(keys.Keys) > 0
	j.orphaned = (j.orphaned || keys.replaced) && j.hadKeys && len(keys.Keys) == 0
	j.moved = false
	u := update{
		keys: keys.Folder, first: !j.attempted, reset: !j.current, orphaned: j.orphaned, from: j.from(), logf: s.logf,
		service: func(name string, tags ...string) ([]services.Instance, error) {
			j.usesServices.Store(true)
			return s.services.instances(name, tags...)
		},
	}
	if j.check != "" {
		u.check = func(src, dest string) error {
			command, _ := render.Command(j.check, src) // it was checked at the start
			if err := s.shell.run(ctx, command, j.check); err != nil {
				return commandError{fmt.Sprintf("the check of %s failed: %s", dest,
					strings.ReplaceAll(err.Error(), src, dest))}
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
	j.current = true
	if !j.marked() {
		return nil
	}
	if err := s.shell.run(ctx, j.reload, j.reload); err != nil {
		return commandError{err.Error()}
	}
	j.moved = j.missing()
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
		dir := filepath.Dir(j.outputs[0].mark())
		if err := cmp.Or(os.MkdirAll(dir, 0o755), os.WriteFile(j.outputs[0].mark(), nil, 0o600)); err != nil {
			return err
		}
		_ = durable.SyncDir(dir) // a file system without it fails when the files are written
	}
	var err error
	for _, c := range changes {
		var changed bool
		changed, err = c.commit()
		if due = due || changed; err != nil {
			break
		}
	}
	if !due && j.reload != "" {
		return cmp.Or(err, j.unmark())
	}
	return err
}

func (j *job) marked() bool {
	_, err := os.Stat(j.outputs[0].mark())
	return err == nil && j.reload != ""
}

func (j *job) unmark() error {
	if err := os.Remove(j.outputs[0].mark()); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// commandError is the failure of a check or reload command.
type commandError struct{ text string }

func (e commandError) Error() string { return e.text }

// failure returns the error with which the command exits after the last update, or nil.
func (j *job) failure() error {
	switch d, _ := j.outputs[0].(*directory); {
	case errors.Is(j.err, folder.ErrNoKeys):
		return &exit.Failure{
			Code: exit.NotFound,
			Err:  fmt.Errorf("there are no keys below %s, so %s stays unchanged", j.from(), j.target()),
			Hint: "If the folder and the cluster are the right ones, delete the files yourself.",
		}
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
