package queue

import (
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/internal/protocol/queuepb"
	"github.com/kvorum/kvorum/internal/testenv/memstore"
)

// onFirstClaim returns a client whose first claim is passed to intercept.
func (c client) onFirstClaim(intercept func(memstore.Call) error) client {
	seen := false
	return c.as("", func(call memstore.Call) error {
		if _, isClaim := call.Request.(*queuepb.ClaimRequest); !isClaim || seen {
			return call.Execute()
		}
		seen = true
		return intercept(call)
	})
}

func TestTake_RefusedClaimLeavesNoRecord(t *testing.T) {
	withMember(t, func(t *testing.T, c client) {
		c.put(Put{})
		c.onFirstClaim(func(call memstore.Call) error {
			c.atNewHost().take(Take{}, 1)
			return call.Execute()
		}).take(Take{ID: "take"}, 0)
		if known, err := c.module.queue(name).hasClaimed(t.Context(), c.caller.Store, "take"); known || err != nil {
			t.Errorf("the take has executed a command: %v, %v", known, err)
		}
	})
}

func TestTake_ResolvesAnUncertainTentativeClaim(t *testing.T) {
	for _, id := range []string{"take", ""} {
		withMember(t, func(t *testing.T, c client) {
			c.put(Put{Attempts: 1})
			c.onFirstClaim(func(call memstore.Call) error {
				c.check(call.Execute())
				return rpctypes.ErrGRPCTimeout
			}).take(Take{ID: id}, 1)
		})
	}
}

func TestTake_StalledReservationAtTheMemberDelaysAClaimOnlyBriefly(t *testing.T) {
	withMember(t, func(t *testing.T, c client) {
		c.put(Put{})
		isAdmitted, end := c.member.queue(name).admitTentative(t.Context(), c.caller)
		defer end()
		began := time.Now()
		c.take(Take{}, 1)
		if waited := time.Since(began); !isAdmitted || waited != tentativeWaitMax {
			t.Errorf("the first claim was admitted: %v; the second has waited for %v", isAdmitted, waited)
		}
	})
}
