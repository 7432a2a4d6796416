package httpapi

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/monitoring/latency"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// callSlow is a call to any member. Request: empty. Response: its slow writes as JSON.
// Versions that do not know the call return an error.
const callSlow = "slow"

func (mon *monitor) handleSlow(context.Context, []byte) ([]byte, error) {
	return json.Marshal(mon.slowWrites())
}

func (mon *monitor) slowWrites() []apiclient.SlowWrite {
	all := []apiclient.SlowWrite{}
	if mon.options.Latency == nil {
		return all
	}
	own := mon.memberName(mon.backend.Status().Member)
	for _, w := range mon.options.Latency.Slowest() {
		s := apiclient.SlowWrite{
			Time: health.Time{Time: w.Time}, Member: own, Request: w.Request, User: w.User, Took: inMilliseconds(w.Took),
			Reason: w.Reason(), Stages: map[string]health.Number{}, During: append([]string{}, w.During...),
		}
		for stage, took := range w.Stages {
			s.Stages[latency.Stage(stage).String()] = inMilliseconds(took)
		}
		all = append(all, s)
	}
	return all
}

func inMilliseconds(d time.Duration) health.Number { return health.Number(d.Seconds() * 1000) }

func (mon *monitor) memberName(id state.MemberID) string {
	if m, ok := mon.backend.View().Member(id); ok && m.Name != "" {
		return m.Name
	}
	return fmt.Sprintf("%x", id)
}

// slow returns the slowest writes of all members, and which members have not answered. Only operators see the users.
func (mon *monitor) slow(r *request) (*apiclient.SlowWrites, error) {
	response := &apiclient.SlowWrites{Writes: mon.slowWrites(), Missing: []string{}}
	for id, other := range mon.callOthers(r.ctx, callSlow, nil, func(state.Member) bool { return true }) {
		var theirs []apiclient.SlowWrite
		if other.err != nil || json.Unmarshal(other.body, &theirs) != nil {
			response.Missing = append(response.Missing, mon.memberName(id))
		}
		response.Writes = append(response.Writes, theirs...)
	}
	if mon.gate.Auth.AllowNow(r.ctx, state.Access.Hash) != nil {
		for i := range response.Writes {
			response.Writes[i].User = ""
		}
	}
	slices.SortFunc(response.Writes, func(a, b apiclient.SlowWrite) int { return b.Time.Compare(a.Time.Time) })
	slices.Sort(response.Missing)
	return response, nil
}

// response is another member's response to a call.
type response struct {
	body           []byte
	err            error
	sent, received time.Time
}

// callOthers sends a call to the other members that are selected, all at once. It waits for the slowest
// response, but not longer than askTimeout.
func (mon *monitor) callOthers(
	ctx context.Context, call string, request []byte, selected func(state.Member) bool,
) map[state.MemberID]response {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	var mu sync.Mutex
	var calls sync.WaitGroup
	responses := map[state.MemberID]response{}
	for _, m := range mon.backend.View().Members() {
		if m.ID == mon.backend.Status().Member || !selected(m) {
			continue
		}
		calls.Go(func() {
			r := response{sent: time.Now()}
			r.body, r.err = mon.backend.Call(ctx, m.ID, call, request)
			r.received = time.Now()
			mu.Lock()
			defer mu.Unlock()
			responses[m.ID] = r
		})
	}
	calls.Wait()
	return responses
}
