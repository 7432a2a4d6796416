package server

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/server/bootstrap"
	"github.com/kvorum/kvorum/internal/server/consensus/member"
	"github.com/kvorum/kvorum/internal/server/consensus/wal"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/datadir"
	"github.com/kvorum/kvorum/internal/system/shell"
)

// shutdownTimeout is the deadline of a shutdown. It is longer than that of the member, whose error
// says more.
const shutdownTimeout = 25 * time.Second

// openStorage opens the member in the data directory, and repairs its table if necessary.
func (s *Server) openStorage(ctx context.Context, o member.Options) (*member.Member, error) {
	o.Dir, o.Replica.Log.WAL.FloorFile = s.dir.Path, bootstrap.FloorFile(s.dir.Path)
	s.copies = newCopyGuard(s.Settings.EtcdLayout, s.dir.Path, o.FS, s.log)
	o.FS, o.Replica.Log.WAL.Keep = s.copies, s.copies.holds
	o.OldData = func() ([]string, error) {
		s.copies.removeDeferred() // a scrub ends with this call
		return s.dir.OldData(logDir(s.Settings, s.dir))
	}
	o.Restored = s.dir.Identity.Restored
	o.Replica.CampaignFirst = s.dir.Identity.Converted && s.dir.Identity.Others == "" // it has taken over from etcd
	if o.Restored && !s.dir.Identity.Converted {
		next := o.Check
		o.Check = func(v *state.View) error {
			if err := bootstrap.CheckRestored(s.Settings, len(v.Members())); err != nil || next == nil {
				return err
			}
			return next(v)
		}
	}
	var initialMembers []state.Member
	for _, seed := range s.Settings.InitialCluster {
		id := state.MemberID(seed.MemberID(s.Settings.InitialClusterToken))
		initialMembers = append(initialMembers, state.Member{ID: id, PeerURLs: seed.PeerURLs})
	}
	m, err := member.OpenOrRepair(ctx, o, initialMembers)
	if o.Restored && o.Fresh && errors.As(err, new(*wal.IdentityError)) {
		dir := logDir(s.Settings, s.dir)
		return nil, fmt.Errorf("%w; restored data needs an empty --wal-dir: if no other member uses %s, move the old "+
			"log aside with `%s`, and start again", err, dir, moveLogCommand(dir))
	}
	if err == nil {
		s.dir.KeepReserve()
	}
	return m, s.dir.RemedyDamage(s.Settings, err)
}

// runRepairing calls run again whenever the server has stopped because its table is damaged, so that
// Open repairs it. That is left to the caller if it has its own registry, which serves one run only.
func runRepairing(ctx context.Context, o Options, run func(context.Context, Options) error) error {
	if o.Ready != nil {
		o.Ready = sync.OnceFunc(o.Ready)
	}
	for {
		err := withDeadline(ctx.Done(), shutdownTimeout, func() error { return run(ctx, o) })
		var reopen *damagedWhileServing
		if !errors.As(err, &reopen) || ctx.Err() != nil || o.Metrics != nil {
			return err
		}
		o.Settings = reopen.settings
	}
}

// damagedWhileServing is the error of a server that has closed all files after it found damage.
type damagedWhileServing struct {
	error
	settings *config.Server // the settings of the last reload
}

func (e *damagedWhileServing) Unwrap() error { return e.error }

// runToEnd calls run, which must return within shutdownTimeout once the server begins to stop.
func (s *Server) runToEnd(ctx context.Context, run func(context.Context) error) error {
	defer context.AfterFunc(ctx, func() { s.stop(nil) })()
	err := withDeadline(s.stopping.Done(), shutdownTimeout, func() error { return run(ctx) })
	if cause := context.Cause(s.stopping); errors.Is(err, errDiskHangs) && !errors.Is(cause, context.Canceled) {
		return fmt.Errorf("%v; then %w", cause, err)
	}
	if errors.Is(err, member.ErrTableDamaged) {
		return &damagedWhileServing{err, s.reloaded.Load()}
	}
	return err
}

var errDiskHangs = errors.New("probably because a disk hangs")

// withDeadline returns the result of run, or an error if that takes longer than timeout after stopping
// was closed. Then the goroutines of run remain, and the process should end.
func withDeadline(stopping <-chan struct{}, timeout time.Duration, run func() error) error {
	done := make(chan error, 1)
	go func() { done <- run() }()
	select {
	case err := <-done:
		return err
	case <-stopping:
	}
	select {
	case err := <-done:
		return err
	case <-time.After(timeout):
		return fmt.Errorf("the server did not stop within %v, %w", timeout, errDiskHangs)
	}
}

// moveLogCommand returns a shell command that moves the segments of a log into a new subdirectory. The directory itself
// stays, because it may be a mount point.
func moveLogCommand(dir string) string {
	return fmt.Sprintf("(cd %s && mv *.wal $(mktemp -d %sXXXXXX))", shell.Quote(dir), datadir.Replaced)
}
