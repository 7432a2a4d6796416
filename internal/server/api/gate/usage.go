package gate

import (
	"maps"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/electionpb"
	"github.com/kvorum/kvorum/internal/protocol/lockpb"
	"github.com/kvorum/kvorum/internal/server/api/usage"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// Prefixes of the names of clients in a usage.Report.
const (
	userName    = "u"
	addressName = "a"
)

// Name returns the name of a client in a usage.Report.
func (id ClientID) Name() string {
	switch {
	case id.User != "":
		return userName + id.User
	case id.Address.IsValid():
		return addressName + id.Address.String()
	}
	return addressName + "unix"
}

// SplitName returns the user or the address in the name of a client. Both are empty for usage.Others.
func SplitName(name string) (user, address string) {
	if user, ok := strings.CutPrefix(name, userName); ok {
		return user, ""
	}
	return "", strings.TrimPrefix(name, addressName)
}

// Meter returns the meter for a client's requests for a key. It does not block.
func (cs *Clients) Meter(c *Client, key []byte) *usage.Meter {
	if len(key) == 0 || c == cs.table.cluster {
		return &c.account.Keyless
	}
	return cs.table.ledger.Meter(&c.account, cs.backend.View().UsagePrefix(key))
}

// KeyOf returns the key that decides the prefix of a request, or nil. For a transaction it is the first one.
func KeyOf(request any) []byte {
	switch r := request.(type) {
	case interface{ GetKey() []byte }:
		return r.GetKey()
	case *pb.TxnRequest:
		for _, branch := range [][]*pb.RequestOp{r.GetSuccess(), r.GetFailure()} {
			if len(branch) > 0 {
				return keyOfOperation(branch[0])
			}
		}
		if len(r.GetCompare()) > 0 {
			return r.Compare[0].GetKey()
		}
	case *lockpb.LockRequest, *electionpb.CampaignRequest, *electionpb.LeaderRequest:
		return append(slices.Clip(r.(interface{ GetName() []byte }).GetName()), '/')
	case interface{ GetLeader() *electionpb.LeaderKey }:
		return r.GetLeader().GetKey()
	}
	return nil
}

func keyOfOperation(op *pb.RequestOp) []byte {
	switch r := op.GetRequest().(type) {
	case *pb.RequestOp_RequestPut:
		return r.RequestPut.GetKey()
	case *pb.RequestOp_RequestRange:
		return r.RequestRange.GetKey()
	case *pb.RequestOp_RequestDeleteRange:
		return r.RequestDeleteRange.GetKey()
	}
	return KeyOf(op.GetRequestTxn())
}

// accounts yields the accounts of all clients except the member itself.
func (t *clientTable) accounts(yield func(string, *usage.Account) bool) {
	t.mu.RLock()
	all := slices.Collect(maps.Values(t.mu.byID))
	t.mu.RUnlock()
	for _, c := range all {
		if !yield(c.name, &c.account) {
			return
		}
	}
	yield(usage.Others, &t.overflow.account)
}

// countLease attributes the lease in a response to a client without a user.
func (cs *Clients) countLease(c *Client, response any) {
	if r, ok := response.(*pb.LeaseGrantResponse); ok && r != nil && c.User == "" && c != cs.table.cluster {
		cs.table.ledger.Granted(&c.account, r.ID)
	}
}

func (cs *Clients) usageSource() usage.Source {
	return usage.Source{Accounts: cs.table.accounts, LeaseExists: func(id int64) bool {
		_, ok := cs.backend.View().Lease(state.LeaseID(id)) // an earlier view may lack a lease that was just granted
		return ok
	}}
}

// DrainUsage records the traffic since the last call. The caller calls it once a second.
func (cs *Clients) DrainUsage(now time.Time) { cs.table.ledger.Drain(cs.usageSource(), now) }

// Usage returns the traffic of this member's clients in the last seconds, and what they keep open.
func (cs *Clients) Usage(seconds int) usage.Report {
	return cs.table.ledger.Report(cs.usageSource(), seconds)
}
