package route

import (
	"fmt"
	"testing"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
)

func TestWaits_KeepOneBoundedReserveForUsersThatHoldLittle(t *testing.T) {
	host := Host{Waits: new(Waits)}
	polls, locks := host.WaitKind(96, kvstore.Exceeded("polls", "wait less")), host.WaitKind(32, kvstore.Exceeded("locks", "wait less"))
	var ends []func()
	fill := func(k *WaitKind, user string) (admitted int) {
		for ; ; admitted++ {
			done, err := k.Admit(kvstore.Store{User: user})
			if err != nil {
				return admitted
			}
			ends = append(ends, done)
		}
	}
	if leaked, other := fill(polls, "leaks"), fill(polls, "other"); leaked != 96 || other != 4 {
		t.Errorf("admitted %d polls of the first user, and %d of the second", leaked, other)
	}
	if leaked, other := fill(locks, "leaks"), fill(locks, "other"); leaked != 32 || other != 0 {
		t.Errorf("admitted %d locks of the first user, and %d of the second", leaked, other)
	}
	for i := range 100 {
		fill([]*WaitKind{polls, locks}[i%2], fmt.Sprint(i))
	}
	if len(ends) != 160 {
		t.Errorf("admitted %d requests in all", len(ends))
	}
	for _, done := range ends {
		done()
	}
	if left := polls.held + locks.held + host.Waits.reserved; left != 0 || len(host.Waits.byUser) != 0 {
		t.Errorf("%d requests of %d users are left", left, len(host.Waits.byUser))
	}
}
