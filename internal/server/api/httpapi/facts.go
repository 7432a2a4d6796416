package httpapi

import (
	"context"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/server/memberinfo"
	"github.com/kvorum/kvorum/internal/server/storage/failstop"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/host"
	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/system/wake"
)

// describe adds to the facts of this member what only its server knows.
func (mon *monitor) describe(f *health.Facts) {
	f.Version, f.Started, f.Certificate, f.Clock = mon.options.Version, mon.started, mon.options.Certificate(), time.Now()
	f.Connections = mon.options.Connections()
	f.DueCertificates = mon.dueCertificates()
	f.Refusals, f.Rollouts = mon.calls.Refusals(), int(mon.rollouts.running.Load())
	f.CatalogAge = time.Duration(mon.options.Services.Freshness().Age) * time.Second
	for _, p := range mon.backend.AutopilotPlans() {
		f.Plans = append(f.Plans, health.Plan[uint64]{Action: p.Action, Member: uint64(p.Member), Text: p.Text})
	}
	f.Settings = map[string]string{}
	for _, one := range mon.options.Settings() {
		if one.Equal {
			f.Settings[one.Name] = fmt.Sprint(one.Value)
		}
	}
	facts := mon.options.Machine()
	recent, usual := mon.samples.syncTimes()
	if !math.IsNaN(recent) {
		f.Sync = &recent
	}
	if !math.IsNaN(usual) {
		facts.SyncMS = math.Round(usual*100) / 100
	}
	facts.Files, facts.FilesMax = host.OpenFiles()
	f.Machine = &facts
	if mon.options.Backups != nil {
		last := mon.options.Backups.Last()
		f.Backup = &last
	}
}

// records are what is known of all members at a time. Requests within recordsAge share them, so that
// any number of consoles costs the cluster the same.
type records struct {
	wake.LongMutex
	at  time.Time
	all []health.Record
}

const (
	recordsAge  = time.Second
	askTimeout  = time.Second
	silentAfter = 3 * time.Second        // a member is unresponsive after this long without a pong; pings are sent each second
	pongTimeout = 500 * time.Millisecond // how long to wait for a pong after askTimeout
)

// ask returns what is known of all members. It waits for the slowest one, which must begin to respond within
// askTimeout.
func (mon *monitor) ask() []health.Record {
	mon.records.Lock()
	defer mon.records.Unlock()
	if time.Since(mon.records.at) < recordsAge {
		return mon.records.all
	}
	peers := map[state.MemberID]memberinfo.PeerTraffic{}
	for _, p := range mon.backend.Traffic().Peers {
		peers[p.ID] = p
	}
	ctx, cancel := context.WithTimeout(context.Background(), askTimeout)
	defer cancel()
	members := mon.backend.View().Members()
	mon.records.all = make([]health.Record, len(members))
	var calls sync.WaitGroup
	for i, m := range members {
		calls.Go(func() {
			r := health.Record{ID: uint64(m.ID), Name: m.Name, InitialName: mon.options.InitialNames[uint64(m.ID)], ClientURLs: m.ClientURLs, PeerURLs: m.PeerURLs, Learner: m.Learner, Witness: m.Witness}
			r.Replica, r.AwaitsSwap = m.Replica, failstop.MissedTakeover(mon.backend.View(), m.ID)
			if m.ID == mon.backend.Status().Member {
				own := mon.backend.Facts()
				r.Answers, r.LastAnswer, r.Facts = true, time.Now(), &own
			} else {
				mon.askOther(ctx, m.ID, peers[m.ID], &r)
			}
			mon.records.all[i] = r
		})
	}
	calls.Wait()
	mon.records.at = time.Now()
	return mon.records.all
}

// askOther adds to r what another member says of itself, and what the pings say about it.
func (mon *monitor) askOther(ctx context.Context, id state.MemberID, p memberinfo.PeerTraffic, r *health.Record) {
	r.LastAnswer, r.RoundTrip, r.UsualTrip = p.LastAnswer, p.Last, p.Mean
	began := time.Now()
	theirs, err := mon.backend.FactsOf(ctx, id)
	if err != nil {
		r.Answers = p.Connected && time.Since(p.LastAnswer) < silentAfter
		if p.Connected && ctx.Err() != nil { // a busy member may be late, but still responds to pings
			r.Answers = mon.awaitPong(id, began)
			r.Silent = !r.Answers
		}
		r.Rejects = health.Rejected(err)
		return
	}
	r.Answers, r.LastAnswer, r.Facts = true, time.Now(), &theirs
	r.ClockAhead = p.ClockAhead
}

// awaitPong reports whether a member has responded to a ping after a time, or does so within pongTimeout.
func (mon *monitor) awaitPong(id state.MemberID, after time.Time) bool {
	return pause.Until(context.Background(), pongTimeout/10, pongTimeout, func() bool {
		return slices.ContainsFunc(mon.backend.Traffic().Peers, func(p memberinfo.PeerTraffic) bool {
			return p.ID == id && p.LastAnswer.After(after)
		})
	})
}
