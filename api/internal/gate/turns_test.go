package gate

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

func TestTurns_LimitOnlyClientsWithCompetitors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := newClientTable(windowSizes(2, 4), time.Now())
		busy, quiet := table.find(ClientID{User: "busy"}, time.Now()), table.find(ClientID{User: "quiet"}, time.Now())
		busy.Competes(time.Now())
		busy.take(writing, 10*writeWindow)
		if !busy.hasTurn(writing, writeWindow, time.Now()) {
			t.Fatal("a lone client waits")
		}

		quiet.Competes(time.Now())
		if !quiet.hasTurn(writing, 2*writeWindow, time.Now()) {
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
		if waited := busy.usage().Waited; waited != 2*time.Second+competesFor {
			t.Errorf("waited %v", waited)
		}
	})
}

func TestClientTable_IsBounded(t *testing.T) {
	now := time.Now()
	table := newClientTable(windowSizes(2, 4), now)
	table.find(ClientID{User: "watching"}, now).Watchers().Add(1)
	for i := range 2 * clientsMax {
		table.find(ClientID{User: fmt.Sprint(i)}, now).Called(now)
	}
	var calls int64
	all := table.usage(now)
	for _, u := range all {
		calls += u.Calls
	}
	if len(all) != clientsMax+1 || calls != 2*clientsMax {
		t.Errorf("%d clients with %d calls", len(all), calls)
	}
	if all = table.usage(now.Add(2 * forgetAfter)); len(all) != 2 || all[0].User != "watching" || !all[1].Overflow {
		t.Errorf("%d clients remain", len(all))
	}
}
