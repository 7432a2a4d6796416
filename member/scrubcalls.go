package member

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/kvorum/kvorum/fault"
	"github.com/kvorum/kvorum/internal/backend"
	"github.com/kvorum/kvorum/internal/rules/health"
	"github.com/kvorum/kvorum/state"
)

// callScrub is a call to any member. Request: one of the following words. Response: a backend.Scrub in JSON.
const callScrub = "scrub"

const (
	scrubStatus = "status"
	scrubCheck  = "check" // the response has the state failed if the member is not ready
	scrubStart  = "start"
)

// scrubCallTimeout is below the default timeout of the command line, so that a user sees which member is at fault.
const scrubCallTimeout = 3 * time.Second

var _ backend.Scrubber = (*Member)(nil)

// StartScrub starts a scrub on every member, or on none if one is not ready.
func (m *Member) StartScrub(ctx context.Context) (all []backend.Scrub, err error) {
	for _, request := range []string{scrubCheck, scrubStart} {
		all = m.callScrubs(ctx, request)
		var reasons []string
		for _, s := range all {
			if s.Error != "" {
				reasons = append(reasons, fmt.Sprintf("member %s: %s", s.Name, s.Error))
			}
		}
		if len(reasons) > 0 {
			return nil, errors.New(strings.Join(reasons, "; "))
		}
	}
	return all, nil
}

// Scrubs returns the state of the last scrub on every member.
func (m *Member) Scrubs(ctx context.Context) []backend.Scrub { return m.callScrubs(ctx, scrubStatus) }

// callScrubs sends a request to all members, and returns their responses in the order of their names.
func (m *Member) callScrubs(ctx context.Context, request string) []backend.Scrub {
	ctx, cancel := context.WithTimeout(ctx, scrubCallTimeout)
	defer cancel()
	members := m.View().Members()
	all := make([]backend.Scrub, len(members))
	var calls sync.WaitGroup
	for i, one := range members {
		calls.Go(func() {
			s, err := m.callScrub(ctx, one.ID, request)
			if err != nil {
				s = backend.Scrub{State: backend.ScrubUnknown, Error: explainScrubCall(one.ID, err)}
			}
			s.ID, s.Name = health.ID(one.ID), cmp.Or(one.Name, fmt.Sprintf("%x", uint64(one.ID)))
			all[i] = s
		})
	}
	calls.Wait()
	slices.SortFunc(all, func(a, b backend.Scrub) int { return strings.Compare(a.Name, b.Name) })
	return all
}

func (m *Member) callScrub(ctx context.Context, id state.MemberID, request string) (s backend.Scrub, err error) {
	var response []byte
	if uint64(id) == m.o.ID {
		response, err = m.handleScrub(ctx, []byte(request))
	} else {
		response, err = m.Call(ctx, id, callScrub, []byte(request))
	}
	if err == nil {
		err = json.Unmarshal(response, &s)
	}
	return s, err
}

func explainScrubCall(id state.MemberID, err error) string {
	if errors.Is(err, errors.ErrUnsupported) {
		return "its version cannot scrub: upgrade it"
	}
	return fmt.Sprintf("it does not respond (%v): start it, or run 'kvorum member remove %x' if it is lost",
		err, uint64(id))
}

func (m *Member) handleScrub(ctx context.Context, request []byte) ([]byte, error) {
	var s backend.Scrub
	switch string(request) {
	case scrubCheck:
		if err := m.readyToScrub(ctx); err != nil {
			s.State, s.Error = backend.ScrubFailed, err.Error()
		}
	case scrubStart:
		m.scrubber.start()
		s.State = backend.ScrubRunning
	case scrubStatus:
		s = m.scrubber.get()
	default:
		return nil, fault.Malformed
	}
	s.Applied = uint64(m.View().Index)
	return json.Marshal(s)
}
