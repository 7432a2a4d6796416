package member

import (
	"context"
	"encoding/binary"
	"errors"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/consensus/leader"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// callFormat is a call to any member. Request: empty. Response: the newest format of the state that the member
// supports, 4 bytes, big endian.
//
// A member with --hold-format responds with the current format instead, so that no leader of any version raises it, but
// at least with state.ServingFormat.
const callFormat = "format"

// upgrades finds out which data formats the members support, and holds back clients and the leader's tasks until the
// state has state.ServingFormat.
type upgrades struct {
	*node
	hold  *formatHold
	facts *facts

	raised  chan struct{} // closed when the state has state.ServingFormat
	overdue chan struct{} // closed then too, or as soon as the wait has taken raisePatience
}

func newUpgrades(n *node, hold *formatHold, facts *facts) *upgrades {
	u := &upgrades{node: n, hold: hold, facts: facts, raised: make(chan struct{}), overdue: make(chan struct{})}
	if u.hasServingFormat() {
		close(u.overdue)
		close(u.raised)
	}
	return u
}

// supportedFormat returns the newest format that a member supports. An error's text is printed after the member's name,
// as in "NAME does not respond".
func (u *upgrades) supportedFormat(ctx context.Context, id state.MemberID) (uint32, error) {
	var response []byte
	var err error
	if uint64(id) == u.id {
		response, err = u.handleFormat(ctx, 0, nil)
	} else {
		response, err = u.call(ctx, id, callFormat, nil)
	}
	switch {
	case err != nil && !u.connected(uint64(id)):
		return 0, errors.New("does not respond")
	case err != nil:
		return 0, err
	case len(response) != 4:
		return 0, fault.Malformed
	}
	newest := binary.BigEndian.Uint32(response)
	if newest <= u.view().Format {
		f, err := u.facts.askBriefly(ctx, id)
		if err == nil && f.HoldsFormat {
			return newest, errors.New("was started with --hold-format")
		}
		// The runs are not part of the checksum, so the leader's data may lack the record of the hold.
		if (err == nil && f.InheritsHold) || inheritsHold(u.view()) {
			return newest, errors.New("keeps the --hold-format of a removed member (to release it, start any member " +
				"with that flag, and then without it)")
		}
	}
	return newest, nil
}

func (u *upgrades) handleFormat(context.Context, uint64, []byte) ([]byte, error) {
	newest := uint32(state.Format)
	if u.hold.holds() || inheritsHold(u.view()) {
		newest = max(state.ServingFormat, u.view().Format)
	}
	return binary.BigEndian.AppendUint32(nil, newest), nil
}

const (
	raiseInterval = time.Millisecond // how often Run reads the format at first
	raisePatience = 2 * time.Second  // a leader needs far less for all steps
)

func (u *upgrades) hasServingFormat() bool { return u.view().Format >= state.ServingFormat }

// Run waits until the state has state.ServingFormat, which a new cluster and one with old data get from their first leader.
// Meanwhile the member replicates and applies entries.
func (u *upgrades) Run(ctx context.Context) {
	if isClosed(u.raised) || u.awaitReplay(ctx) != nil {
		return
	}
	if pause.Until(ctx, raiseInterval, raisePatience, u.hasServingFormat) {
		defer close(u.overdue) // after raised, so that the raise never looks overdue
	} else if ctx.Err() == nil {
		close(u.overdue)
		u.log.Warn("clients wait until a leader has raised the data format: start a majority of the members; if an "+
			"earlier version leads, resolve what 'kvorum doctor' reports there as old-format",
			"format", u.view().Format, "required-format", state.ServingFormat)
	}
	for !u.hasServingFormat() {
		if !pause.For(ctx, u.tick) {
			return
		}
	}
	close(u.raised)
}

// awaitRaise returns once the state has state.ServingFormat, or with the error of ctx.
func (u *upgrades) awaitRaise(ctx context.Context) error {
	select {
	case <-u.raised:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// pendingRaise returns nil once the state has state.ServingFormat. Until then, it returns a channel that is closed
// when its results change, and whether the raise is overdue.
func (u *upgrades) pendingRaise() (changed <-chan struct{}, isOverdue bool) {
	switch {
	case isClosed(u.raised):
		return nil, false
	case isClosed(u.overdue):
		return u.raised, true
	}
	return u.overdue, false
}

// afterRaise returns a task that starts once the state has state.ServingFormat.
func (u *upgrades) afterRaise(task leader.Task) leader.Task {
	return func(ctx context.Context, term state.Term) error {
		if err := u.awaitRaise(ctx); err != nil {
			return err
		}
		return task(ctx, term)
	}
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
