package member

import (
	"context"
	"encoding/binary"
	"errors"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// callFormat is a call to any member. Request: empty. Response: the newest format
// of the state that the member supports, 4 bytes, big endian. Versions that
// support only format 1 do not know the call and return an error.
//
// A member with --hold-format responds with the current format instead, so that no leader of any version raises it.
const callFormat = "format"

// upgrades finds out which data formats the members support, and when a new cluster has finished its initial upgrade.
type upgrades struct {
	*node
	hold  *formatHold
	facts *facts

	firstRaise chan struct{} // closed when awaitFirstRaise has returned; nil if there is no raise to wait for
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
		// A leader that ran an earlier version when the hold was published has no record of it.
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
		newest = min(newest, u.view().Format)
	}
	return binary.BigEndian.AppendUint32(nil, newest), nil
}

const (
	// raiseTimeout is how long a new cluster waits for the next step of its format. After that, it assumes that an
	// initial member is missing or runs an earlier version, and serves clients in the format that it has.
	raiseTimeout = 2 * time.Second

	raiseInterval = time.Millisecond // polling interval of awaitFirstRaise
)

// awaitFirstRaise waits until a new cluster has raised its format from the first to the newest. Clients wait
// meanwhile, so that the result of a request does not depend on how soon after the bootstrap it arrives.
func (u *upgrades) awaitFirstRaise(ctx context.Context) {
	if u.firstRaise == nil || u.awaitReplay(ctx) != nil {
		return
	}
	for format := u.view().Format; format < state.Format; format = u.view().Format {
		if !pause.Until(ctx, raiseInterval, raiseTimeout, func() bool { return u.view().Format > format }) {
			break
		}
	}
	close(u.firstRaise)
}

// awaitsFirstRaise reports whether clients still wait for awaitFirstRaise.
func (u *upgrades) awaitsFirstRaise() bool {
	select {
	case <-u.firstRaise:
		return false
	default:
		return u.firstRaise != nil
	}
}
