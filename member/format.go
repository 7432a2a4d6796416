package member

import (
	"context"
	"encoding/binary"
	"errors"
	"time"

	"github.com/kvorum/kvorum/fault"
	"github.com/kvorum/kvorum/internal/base/pause"
	"github.com/kvorum/kvorum/state"
)

// callFormat is a call to any member. Request: empty. Response: the newest format
// of the state that the member supports, 4 bytes, big endian. Versions that
// support only format 1 do not know the call and return an error.
//
// A member that holds the format answers with the one in force, so leaders of all versions
// leave it as it is.
const callFormat = "format"

// supportedFormat returns the newest format that a member supports. The error continues a
// sentence about the member.
func (m *Member) supportedFormat(ctx context.Context, id state.MemberID) (uint32, error) {
	var response []byte
	var err error
	if uint64(id) == m.o.ID {
		response, err = m.handleFormat(ctx, 0, nil)
	} else {
		response, err = m.peers.Call(ctx, uint64(id), callFormat, nil)
	}
	switch {
	case err != nil && !m.connected(uint64(id)):
		return 0, errors.New("does not respond")
	case err != nil:
		return 0, err
	case len(response) != 4:
		return 0, fault.Malformed
	}
	newest := binary.BigEndian.Uint32(response)
	if newest <= m.View().Format {
		f, err := m.askBriefly(ctx, id)
		if err == nil && f.HoldsFormat {
			return newest, errors.New("was started with --hold-format")
		}
		// A leader that ran an earlier version when the hold was published has no record of it.
		if err == nil && f.InheritsHold || inheritsHold(m.View()) {
			return newest, errors.New("keeps the --hold-format of a removed member (to release it, start any member " +
				"with that flag, and then without it)")
		}
	}
	return newest, nil
}

func (m *Member) handleFormat(context.Context, uint64, []byte) ([]byte, error) {
	newest := uint32(state.Format)
	if m.holdsFormat() || inheritsHold(m.View()) {
		newest = min(newest, m.View().Format)
	}
	return binary.BigEndian.AppendUint32(nil, newest), nil
}

// SetHoldFormat changes whether the cluster keeps the format of its state, so that members can go
// back to an earlier version.
func (m *Member) SetHoldFormat(hold bool) {
	m.holdFormat.Store(hold)
	notify(m.identity.get().announce)
}

// holdsFormat reports whether this member holds the format. A new cluster has nothing to go back
// to, and begins with the first format.
func (m *Member) holdsFormat() bool { return m.holdFormat.Load() && !m.bootstraps() }

// bootstraps reports whether this member is one of a new cluster's initial members, at its first start.
func (m *Member) bootstraps() bool { return m.o.Fresh && len(m.o.Genesis.Members) > 0 }

const (
	// raiseTimeout is how long a new cluster waits for the next step of its format. After that, it assumes that an
	// initial member is missing or runs an earlier version, and serves clients in the format that it has.
	raiseTimeout = 2 * time.Second

	raiseInterval = time.Millisecond // between looks at the format
)

// awaitFirstRaise waits until a new cluster has raised its format from the first to the newest. Clients wait
// meanwhile, so that the result of a request does not depend on how soon after the bootstrap it arrives.
func (m *Member) awaitFirstRaise(ctx context.Context) {
	if m.firstRaise == nil || m.awaitReplay(ctx) != nil {
		return
	}
	for format := m.View().Format; format < state.Format; format = m.View().Format {
		if !pause.Until(ctx, raiseInterval, raiseTimeout, func() bool { return m.View().Format > format }) {
			break
		}
	}
	close(m.firstRaise)
}

// awaitsFirstRaise reports whether clients still wait for awaitFirstRaise.
func (m *Member) awaitsFirstRaise() bool {
	select {
	case <-m.firstRaise:
		return false
	default:
		return m.firstRaise != nil
	}
}
