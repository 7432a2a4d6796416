package subscriber

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/kvorum/kvorum/internal/connect/view"
)

func TestSource_WaitsUntilItIsCurrentAndSettled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		target := &Target{Prefixes: []string{"/"}}
		s := newSource(&Subscriber{Targets: []*Target{target}, Settle: time.Second, AlwaysSettle: true})
		v := s.views[0]
		receive := func(revision int64, value string, reset bool) {
			u := view.ResetTo([]*mvccpb.KeyValue{{Key: []byte("/k"), Value: []byte(value)}}, revision)
			u.Reset = reset
			s.apply(v, u)
			s.confirm(v, time.Now())
		}
		want := func(when string, revision int64) {
			t.Helper()
			var got int64
			if keys, _ := s.take(target); keys != nil {
				got = keys.Revision
			}
			if got != revision {
				t.Fatalf("%s: took revision %d, want %d", when, got, revision)
			}
		}
		receive(1, "old", true)
		want("at startup", 1)

		receive(2, "first step", false)
		time.Sleep(time.Minute)
		want("while the watch is silent", 0)
		if len(v.probe) == 0 {
			t.Fatal("no probe was requested")
		}
		receive(3, "second step", true)
		want("after a reconnect", 0)
		receive(4, "last step", false)
		time.Sleep(time.Second)
		asked := time.Now()
		time.Sleep(time.Second)
		s.confirm(v, asked)
		want("right after an election", 0)
		time.Sleep(time.Second)
		receive(4, "last step", true) // a reset without changes does not restart the wait
		want("once the keys have settled", 4)

		time.Sleep(time.Minute)
		s.touch(target, 0)
		want("for a repair during an outage", 4)

		for revision := range int64(6) {
			receive(5+revision, "busy", false)
			want("while the keys keep changing", 0)
			time.Sleep(time.Second)
		}
		receive(11, "busy", false)
		want("after the longest delay", 11)
	})
}

func TestSource_SettlesByDefaultOnlyAfterLargeTransactions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		target := &Target{Prefixes: []string{"/"}}
		const gatherTime = 100 * time.Millisecond
		s := newSource(&Subscriber{Targets: []*Target{target}, Settle: time.Second, Gather: gatherTime})
		v := s.views[0]
		s.apply(v, view.ResetTo(nil, 1))
		s.take(target)
		// delay writes one transaction, then a key every 50 ms, and returns when the target was due.
		delay := func(keys, valueBytes int) time.Duration {
			for began := time.Now(); ; keys, valueBytes = 1, 1 {
				u := view.Update{Revision: v.revision + 1}
				for i := range keys {
					u.Events = append(u.Events, &mvccpb.Event{Kv: &mvccpb.KeyValue{
						Key: fmt.Append(nil, "/", i), Value: make([]byte, valueBytes), ModRevision: u.Revision,
					}})
				}
				s.apply(v, u)
				time.Sleep(50 * time.Millisecond)
				s.confirm(v, time.Now())
				if taken, _ := s.take(target); taken != nil {
					return time.Since(began)
				}
			}
		}
		got := []time.Duration{delay(1, 1), delay(100, 1), delay(99, 1), delay(1, 256<<10)}
		if want := []time.Duration{gatherTime, time.Second, gatherTime, time.Second}; !slices.Equal(got, want) {
			t.Errorf("the delays are %v, want %v", got, want)
		}
	})
}
