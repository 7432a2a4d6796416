package usage

import (
	"encoding/json"
	"fmt"
	"maps"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/kvorum/kvorum/internal/testenv"
)

type fixture struct {
	Ledger
	accounts map[string]*Account
	now      time.Time
	ended    int64 // the leases with lower IDs
}

func (f *fixture) source() Source {
	return Source{maps.All(f.accounts), func(id int64) bool { return id >= f.ended }}
}

func (f *fixture) meter(client, prefix string) *Meter {
	if f.accounts == nil {
		f.accounts = map[string]*Account{}
	}
	if f.accounts[client] == nil {
		f.accounts[client] = new(Account)
	}
	return f.Meter(f.accounts[client], []byte(prefix))
}

func (f *fixture) put(client, prefix string, bytes int) {
	Call{Meter: f.meter(client, prefix), Received: bytes, Sent: 10, Writes: true}.End(time.Second, true)
}

func (f *fixture) pass(seconds int) {
	for range seconds {
		f.now = f.now.Add(time.Second)
		f.Drain(f.source(), f.now)
	}
}

func (f *fixture) report(seconds int) Report { return f.Report(f.source(), seconds) }

func TestReport_AveragesTheInterval(t *testing.T) {
	var f fixture
	f.put("alice", "/a/", 100)
	f.put("bob", "/a/nested/", 300)
	f.meter("bob", "/\xff/").Watchers.Add(3)
	f.pass(2)
	want := Report{
		Clients: Rows{
			"alice": {Values: Values{Calls: 0.5, Received: 50, Sent: 5, Written: 50, Active: 0.5}},
			"bob":   {Values: Values{Calls: 0.5, Received: 150, Sent: 5, Written: 150, Active: 0.5, Watchers: 3}},
		},
		Prefixes: Rows{
			"/a/":        {Values{Calls: 1, Received: 200, Sent: 10, Written: 200, Active: 1}, "bob", 300},
			"/a/nested/": {Values{Calls: 0.5, Received: 150, Sent: 5, Written: 150, Active: 0.5}, "bob", 300},
			"/\xff/":     {Values: Values{Watchers: 3}},
		},
	}
	var sent Report // to another member
	encoded, err := json.Marshal(f.report(2))
	if err == nil {
		err = json.Unmarshal(encoded, &sent)
	}
	if diff := cmp.Diff(want, sent); diff != "" || err != nil {
		t.Error(err, diff)
	}

	f.pass(SecondsMax)
	watchers := &Row{Values: Values{Watchers: 3}}
	if diff := cmp.Diff(Report{Rows{"bob": watchers}, Rows{"/\xff/": watchers}}, f.report(SecondsMax)); diff != "" {
		t.Errorf("after a minute: %s", diff)
	}
}

func TestLedger_ForgetsLeasesThatHaveEnded(t *testing.T) {
	a := new(Account)
	f := fixture{accounts: map[string]*Account{"host": a}}
	for id := range int64(10) {
		f.Granted(a, id)
		f.Granted(a, id)
	}
	f.ended = 3
	if f.pass(idleDrains + 1); a.Idle() || f.report(1).Clients["host"].Values[Leases] != 7 {
		t.Errorf("idle %t: %+v", a.Idle(), f.report(1).Clients["host"])
	}
	f.ended = 10
	if f.pass(SecondsMax); !a.Idle() || f.grants.Load() != 0 {
		t.Errorf("idle %t with %d leases", a.Idle(), f.grants.Load())
	}
}

func TestLedger_IsBoundedAndKeepsTotalsAndLeaders(t *testing.T) {
	testenv.SingleGoroutine(t)
	var f fixture
	for i := range 3 * accountMetersMax {
		f.put("random", fmt.Sprint(i, "/"), 1)
	}
	f.put("large", "/large/", 1<<20)
	for i := range 2 * metersMax {
		f.put(fmt.Sprint("client", i), fmt.Sprint("/", i, "/"), 1)
	}
	if n := f.meters.Load(); n != metersMax {
		t.Errorf("%d meters", n)
	}
	f.pass(1)
	r := f.report(1)
	for leader, rows := range map[string]Rows{"large": r.Clients, "/large/": r.Prefixes} {
		calls := 0.0
		for _, row := range rows {
			calls += row.Values[Calls]
		}
		if len(rows) > RowsMax+1 || calls != 3*accountMetersMax+1+2*metersMax || rows[leader] == nil {
			t.Errorf("%d rows with %v calls; %s has %v", len(rows), calls, leader, rows[leader])
		}
	}

	f.pass(idleDrains)
	if n := f.meters.Load(); n != 0 {
		t.Errorf("%d idle meters remain", n)
	}
	f.put("large", "/large/", 1)
	if f.pass(1); f.report(1).Prefixes["/large/"] == nil {
		t.Error("a prefix is not counted after its meter was dropped")
	}
}
