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

	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/memberinfo"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// callScrub is a call to any member. Request: one of the following words. Response: a memberinfo.Scrub in JSON.
const callScrub = "scrub"

const (
	scrubStatus = "status"
	scrubCheck  = "check" // the response has the state failed if the member is not ready
	scrubStart  = "start"
)

// scrubCallTimeout is below the default timeout of the command line, so that a user sees which member is at fault.
const scrubCallTimeout = 3 * time.Second

// startAll starts a scrub on every member, or on none if one is not ready.
func (s *scrubber) startAll(ctx context.Context) (all []memberinfo.Scrub, err error) {
	for _, request := range []string{scrubCheck, scrubStart} {
		all = s.callAll(ctx, request)
		var reasons []string
		for _, status := range all {
			if status.Error != "" {
				reasons = append(reasons, fmt.Sprintf("member %s: %s", status.Name, status.Error))
			}
		}
		if len(reasons) > 0 {
			return nil, errors.New(strings.Join(reasons, "; "))
		}
	}
	return all, nil
}

// callAll sends a request to all members, and returns their responses in the order of their names.
func (s *scrubber) callAll(ctx context.Context, request string) []memberinfo.Scrub {
	ctx, cancel := context.WithTimeout(ctx, scrubCallTimeout)
	defer cancel()
	members := s.view().Members()
	all := make([]memberinfo.Scrub, len(members))
	var calls sync.WaitGroup
	for i, one := range members {
		calls.Go(func() {
			status, err := s.callOne(ctx, one.ID, request)
			if err != nil {
				status = memberinfo.Scrub{State: memberinfo.ScrubUnknown, Error: explainScrubCall(one.ID, err)}
			}
			status.ID, status.Name = health.ID(one.ID), cmp.Or(one.Name, fmt.Sprintf("%x", uint64(one.ID)))
			all[i] = status
		})
	}
	calls.Wait()
	slices.SortFunc(all, func(a, b memberinfo.Scrub) int { return strings.Compare(a.Name, b.Name) })
	return all
}

func (s *scrubber) callOne(ctx context.Context, id state.MemberID, request string) (status memberinfo.Scrub, err error) {
	var response []byte
	if uint64(id) == s.id {
		response, err = s.handleScrub(ctx, []byte(request))
	} else {
		response, err = s.call(ctx, id, callScrub, []byte(request))
	}
	if err == nil {
		err = json.Unmarshal(response, &status)
	}
	return status, err
}

func explainScrubCall(id state.MemberID, err error) string {
	return fmt.Sprintf("it does not respond (%v): start it, or run 'kvorum member remove %x' if it is lost",
		err, uint64(id))
}

func (s *scrubber) handleScrub(ctx context.Context, request []byte) ([]byte, error) {
	var status memberinfo.Scrub
	switch string(request) {
	case scrubCheck:
		if err := s.readyToScrub(ctx); err != nil {
			status.State, status.Error = memberinfo.ScrubFailed, err.Error()
		}
	case scrubStart:
		s.start()
		status.State = memberinfo.ScrubRunning
	case scrubStatus:
		status = s.get()
	default:
		return nil, fault.Malformed
	}
	status.Applied = uint64(s.view().Index)
	return json.Marshal(status)
}
