package api

import (
	"context"
	"sort"
	"strings"
	"time"

	"github.com/kvorum/kvorum/api/internal/gate"
	"github.com/kvorum/kvorum/fault"
	"github.com/kvorum/kvorum/internal/base/pause"
	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/format/queuepb"
	"github.com/kvorum/kvorum/internal/recipe/queue"
	"github.com/kvorum/kvorum/internal/serve/router"
	"github.com/kvorum/kvorum/rpc"
	"github.com/kvorum/kvorum/state"
)

// callQueue has the leader execute a queuepb.Batch. Members of 0.8.0 and earlier do not serve it.
const callQueue = "queue"

// termInterval is how often a member checks that the leader of such a call still leads. One that has handed its role over
// finishes the call within that time.
const termInterval = 200 * time.Millisecond

// queueMember implements queue.Member.
type queueMember struct{ api *API }

func (m queueMember) Identify(ctx context.Context) (*queuepb.Caller, error) {
	p, certificate, err := m.api.gate.Auth.Authenticate(ctx)
	return &queuepb.Caller{User: []byte(p.User), Revision: p.Revision, Address: rpc.ClientHost(ctx), Certificate: []byte(certificate)}, err
}

func (m queueMember) StoreOf(c *queuepb.Caller) coord.Store {
	token := gate.DelegatedToken(state.Principal{User: string(c.GetUser()), Revision: c.GetRevision()})
	return coord.NewStore(router.OnBehalf(&m.api.inside, token, c.GetAddress(), string(c.GetCertificate())))
}

func (m queueMember) Standing() queue.Standing {
	s := m.api.backend.Status()
	leader, isKnown := m.api.backend.View().Member(s.Leader)
	leads := s.Leader == s.Member
	return queue.Standing{
		Term: uint64(s.Term), Follows: isKnown && !leads && !leader.Witness, Leads: leads, IsCurrent: leads && s.Applied >= s.Committed,
	}
}

func (m queueMember) HasQuota(key string) bool {
	quotas := m.api.backend.View().Quotas() // they do not overlap
	after := sort.Search(len(quotas), func(i int) bool { return quotas[i].Prefix > key })
	return after > 0 && strings.HasPrefix(key, quotas[after-1].Prefix)
}

func (m queueMember) CallLeader(ctx context.Context, term uint64, batch []byte) ([]byte, error) {
	b := m.api.backend
	leader := b.Status().Leader
	stillLeads := func() bool {
		s := b.Status()
		return uint64(s.Term) == term && s.Leader == leader
	}
	if !stillLeads() {
		return nil, fault.NotLeader
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer time.AfterFunc(termInterval, func() {
		for stillLeads() && pause.For(ctx, termInterval) {
		}
		pause.For(ctx, termInterval)
		cancel()
	}).Stop()
	return b.Call(ctx, leader, callQueue, batch)
}
