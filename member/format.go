package member

import (
	"context"
	"encoding/binary"
	"errors"

	"github.com/kvorum/kvorum/fault"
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
		if f, err := m.askBriefly(ctx, id); err == nil && f.HoldsFormat {
			return newest, errors.New("was started with --hold-format")
		}
		if inheritsHold(m.View()) {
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
func (m *Member) holdsFormat() bool {
	founded := m.o.Fresh && len(m.o.Genesis.Members) > 0
	return m.holdFormat.Load() && !founded
}
