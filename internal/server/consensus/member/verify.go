package member

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// A start does not read large values, and a client may not read them for months. So the checksums of
// all files of the table are verified in the background.
const (
	verifyDelay          = 2 * time.Second // time from startup to the first pass
	verifyBytesPerSecond = 8 << 20
	verifyPauseFactor    = 100 // the pause between two passes, as a multiple of the duration of one
	verifyPauseMin       = time.Minute

	// verifyAtStartBytes is the size up to which a table is also verified before the member starts.
	// That takes a few milliseconds.
	verifyAtStartBytes = 4 << 20
)

// suspectName is a file in the table's directory that exists after damage was found. It makes the
// next start verify the whole table, instead of serving until the damage is found again.
const suspectName = "DAMAGED"

// isDamage reports whether an error of the table is a property of its files, rather than one of
// this process or version.
func isDamage(err error) bool {
	for _, other := range []error{fs.ErrPermission, syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM, syscall.ENOSPC} {
		if errors.Is(err, other) {
			return false
		}
	}
	return !errors.As(err, new(state.NewerFormatError))
}

// verifyTable verifies the files of the table repeatedly until ctx ends. The table itself reports
// damage to storage.reportDamage.
func (s *storage) verifyTable(ctx context.Context) {
	// A pause after each file would not do: verifying one keeps a processor busy for up to 100 ms.
	step := func(bytes int) { pause.For(ctx, time.Duration(bytes)*time.Second/verifyBytesPerSecond) }
	for delay := verifyDelay; pause.For(ctx, delay); {
		began := time.Now()
		files, err := s.machine.Files()
		for _, f := range files {
			err = errors.Join(err, s.machine.VerifyInSteps(f, step))
			if ctx.Err() != nil {
				return
			}
		}
		if err != nil {
			s.log.Warn("could not verify the storage engine", "error", err)
		}
		delay = max(verifyPauseMin, verifyPauseFactor*time.Since(began))
	}
}

// verifyFiles verifies all files of a table if it is small, or if always is set.
func verifyFiles(machine *state.Machine, always bool) error {
	files, err := machine.Files()
	var size int64
	for _, f := range files {
		size += f.Bytes
	}
	if err != nil || (size > verifyAtStartBytes && !always) {
		return err
	}
	for _, f := range files {
		if err := machine.Verify(f); err != nil {
			return err
		}
	}
	return nil
}

func (o *Options) suspectFile() string { return o.FS.PathJoin(o.State.Dir, suspectName) }

func (o *Options) isSuspect() bool {
	_, err := o.FS.Stat(o.suspectFile())
	return err == nil
}

// markSuspect creates the file suspectName. If a crash loses it, the damage is found again.
func (o *Options) markSuspect(cause error) error {
	f, err := o.FS.Create(o.suspectFile(), vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(f, cause)
	return errors.Join(err, f.Close())
}
