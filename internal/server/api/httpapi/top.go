package httpapi

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/api/gate"
	"github.com/kvorum/kvorum/internal/server/api/usage"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// callUsage is a call to any member. Request: a number of seconds as text. Response: a usage.Report as JSON.
const callUsage = "usage"

func (mon *monitor) handleUsage(_ context.Context, request []byte) ([]byte, error) {
	seconds, err := strconv.Atoi(string(request))
	if err != nil || seconds < 1 || seconds > usage.SecondsMax {
		return nil, fault.Malformed
	}
	return json.Marshal(mon.gate.Clients.Usage(seconds))
}

// top returns the usage of the cluster by client and by prefix. It needs no quorum, and waits at most askTimeout.
func (mon *monitor) top(r *request) (*apiclient.Top, error) {
	seconds, err := r.number("seconds", 5, 1, usage.SecondsMax)
	if err != nil {
		return nil, err
	}
	limit, err := r.number("limit", 100, 1, usage.RowsMax)
	if err != nil {
		return nil, err
	}
	if prefix := r.Params.Get("prefix"); prefix != "" {
		return mon.topBelow(r.ctx, prefix, limit)
	}
	ctx, cancel := context.WithTimeout(r.ctx, askTimeout)
	defer cancel()
	return mon.topOf(ctx, seconds, limit), nil
}

// topBelow returns what the next level below a prefix stores. Traffic is not measured at such levels.
func (mon *monitor) topBelow(ctx context.Context, prefix string, limit int) (*apiclient.Top, error) {
	view, stored := mon.backend.View(), usage.NewReport()
	all, err := view.UsageBelow(prefix, ctx.Err)
	if err != nil {
		return nil, err
	}
	for _, u := range all {
		stored.Prefixes.Add(u.Prefix, storedRow(u.Usage))
	}
	top := mon.emptyTop(0)
	setRows(top, view, stored.Trim(limit))
	return top, nil
}

func (mon *monitor) emptyTop(seconds int) *apiclient.Top {
	top := &apiclient.Top{Seconds: seconds, Notes: []string{}, BytesMax: max(0, mon.gate.Requests().Quota())}
	top.Bytes, _ = mon.backend.Size()
	return top
}

// topOf returns at most limit rows of each kind. It notes what is still missing when ctx ends.
func (mon *monitor) topOf(ctx context.Context, seconds, limit int) *apiclient.Top {
	stored := make(chan *usage.Report, 1)
	go func() { stored <- mon.census.result(ctx) }()

	top := mon.emptyTop(seconds)
	view, sum := mon.backend.View(), mon.sumMembers(ctx, top)
	for user, n := range view.LeasesByUser() {
		sum.Clients.Add(gate.ClientID{User: user}.Name(), usage.Set(usage.Leases, float64(n)))
	}
	if counted := <-stored; counted != nil {
		sum.Add(*counted)
	} else {
		top.Notes = append(top.Notes, "The sizes of the prefixes are still being counted.")
	}
	setRows(top, view, sum.Trim(limit))
	return top
}

// sumMembers returns the traffic of all members, and notes in top which are missing.
func (mon *monitor) sumMembers(ctx context.Context, top *apiclient.Top) usage.Report {
	sum := mon.gate.Clients.Usage(top.Seconds)
	top.Members = 1
	missing := func(id state.MemberID, reason string) {
		top.Notes = append(top.Notes, "The traffic of "+mon.memberName(id)+" is missing: "+reason+".")
	}
	const silent = "it does not respond"
	responds := map[state.MemberID]bool{}
	for _, p := range mon.backend.Traffic().Peers {
		responds[p.ID] = p.Connected && (p.LastAnswer.IsZero() || time.Since(p.LastAnswer) < silentAfter)
	}
	responses := mon.callOthers(ctx, callUsage, strconv.AppendInt(nil, int64(top.Seconds), 10), func(m state.Member) bool {
		if !m.Witness && !responds[m.ID] {
			missing(m.ID, silent)
		}
		return !m.Witness && responds[m.ID]
	})
	for id, other := range responses {
		var theirs usage.Report
		if other.err != nil || json.Unmarshal(other.body, &theirs) != nil {
			missing(id, silent)
		} else {
			sum.Add(theirs)
			top.Members++
		}
	}
	slices.Sort(top.Notes)
	return sum
}

func setRows(top *apiclient.Top, view *state.View, sum usage.Report) {
	top.Clients, top.Prefixes = []apiclient.TopClient{}, []apiclient.TopPrefix{}
	for _, name := range busiestFirst(sum.Clients) {
		v := sum.Clients[name].Values
		c := apiclient.TopClient{ClientName: nameOfClient(name), TopRates: ratesOf(v), Waiting: roundRate(v[usage.Waited])}
		q := view.UserQuota(c.User)
		c.LeasesMax, c.WatchersMax, c.Suspended = q.Leases, q.Watchers, view.Users().Suspended(c.User)
		top.Clients = append(top.Clients, c)
	}
	for _, prefix := range busiestFirst(sum.Prefixes) {
		row, q := sum.Prefixes[prefix], view.Quota(prefix)
		v := row.Values
		p := apiclient.TopPrefix{
			TopRates: ratesOf(v), Sender: nameOfClient(row.Sender), KeysMax: q.Keys, BytesMax: q.Bytes,
			Keys: int64(v[usage.Keys]), Bytes: int64(v[usage.Bytes]), HistoryBytes: int64(v[usage.HistoryBytes]),
		}
		p.Prefix, p.PrefixBase64 = text(prefix)
		top.Prefixes = append(top.Prefixes, p)
	}
}

// busiestFirst returns the names of rows by their time in calls. Idle ones follow by what they hold.
func busiestFirst(rows usage.Rows) []string {
	return slices.SortedFunc(maps.Keys(rows), func(a, b string) int {
		for _, column := range []int{usage.Active, usage.Calls, usage.Bytes, usage.Watchers, usage.Leases} {
			if order := cmp.Compare(rows[b].Values[column], rows[a].Values[column]); order != 0 {
				return order
			}
		}
		return cmp.Compare(a, b)
	})
}

func nameOfClient(name string) (c apiclient.ClientName) {
	c.User, c.Address = gate.SplitName(name)
	return c
}

func ratesOf(v usage.Values) apiclient.TopRates {
	return apiclient.TopRates{
		Calls: roundRate(v[usage.Calls]), Active: roundRate(v[usage.Active]),
		Received: roundRate(v[usage.Received]), Sent: roundRate(v[usage.Sent]), Written: roundRate(v[usage.Written]),
		Watchers: int64(v[usage.Watchers]), Leases: int64(v[usage.Leases]),
	}
}

func roundRate(x float64) float64 { return math.Round(x*1000) / 1000 }
