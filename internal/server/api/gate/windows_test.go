package gate

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/keyspace"
)

func TestWindows_LimitOnlyClientsWithCompetitors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := newClientTable(windowSizes(2, 4), time.Now())
		busy, quiet := table.find(ClientID{User: "busy"}, time.Now()), table.find(ClientID{User: "quiet"}, time.Now())
		busy.Competes(time.Now())
		busy.take(writing, 10*writeWindow)
		if !busy.hasRoom(writing, writeWindow, time.Now()) {
			t.Fatal("a lone client waits")
		}

		quiet.Competes(time.Now())
		if !quiet.hasRoom(writing, 2*writeWindow, time.Now()) {
			t.Fatal("a client's only request waits")
		}
		ended := make(chan error, 3)
		canceled, cancel := context.WithCancel(t.Context())
		for _, ctx := range []context.Context{canceled, t.Context(), t.Context()} {
			go func() { ended <- busy.await(ctx, writing, writeWindow) }()
			synctest.Wait()
		}
		expect := func(when string, n int) {
			t.Helper()
			if synctest.Wait(); len(ended) != n {
				t.Fatalf("%s: %d requests have stopped waiting, want %d", when, len(ended), n)
			}
		}
		expect("full window", 0)
		cancel()
		expect("cancellation", 1)
		time.Sleep(time.Second)
		busy.release(writing, 10*writeWindow)
		expect("empty window", 2)
		time.Sleep(competesFor)
		busy.release(writing, 1)
		expect("no competitor", 3)
		if used := busy.windows[writing].used.Load(); used != 2*writeWindow-1 {
			t.Errorf("the window holds %d", used)
		}
	})
}

func TestWindows_PauseBetweenQueuedLargeWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const took = 5 * time.Millisecond
		table := newClientTable(windowSizes(2, 4), time.Now())
		busy := table.find(ClientID{User: "busy"}, time.Now())
		table.find(ClientID{User: "quiet"}, time.Now()).Competes(time.Now())
		for weight, want := range map[int64]time.Duration{largeWeight - 1: took, largeWeight: took + pauseFactor*took} {
			busy.take(writing, weight)
			began := time.Now()
			time.AfterFunc(took, func() { busy.endWrite(weight, began) })
			if err := busy.await(t.Context(), writing, writeWindow); err != nil || time.Since(began) != want {
				t.Errorf("weight %d: the next write began after %v, want %v: %v", weight, time.Since(began), want, err)
			}
			busy.endWrite(writeWindow, began)
			if !busy.hasRoom(writing, writeWindow, time.Now()) {
				t.Fatal("a client without a queue pauses")
			}
		}
	})
}

func TestClientTable_IsBounded(t *testing.T) {
	now := time.Now()
	table := newClientTable(windowSizes(2, 4), now)
	table.find(ClientID{User: "watching"}, now).Watchers(keyspace.OrdinaryClass).Add(1)
	for i := range clientsMax + 10 {
		table.find(ClientID{User: fmt.Sprint(i)}, now)
	}
	if n := len(table.mu.byID); n != clientsMax {
		t.Errorf("%d clients", n)
	}
	table.find(ClientID{User: "new"}, now.Add(2*forgetAfter))
	if left := table.mu.byID; len(left) != 2 || left[ClientID{User: "watching"}] == nil {
		t.Errorf("%d clients remain", len(left))
	}
}
