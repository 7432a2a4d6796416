package httpapi

import (
	"context"
	"time"

	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/internal/feature/services"
	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
	"github.com/kvorum/kvorum/internal/server/api/usage"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// findings returns the problems of the applications that the user may see. It reads only this member's state and
// needs no quorum.
func (mon *monitor) findings(r *request) (*apiclient.Findings, error) {
	view := mon.backend.View()
	access, err := mon.gate.Auth.Access(r.ctx, view)
	if err != nil {
		return nil, err
	}
	var w health.Workload
	w.Usage.BytesMax = max(0, mon.gate.Requests().Quota())
	if operator.check(access) == nil {
		ctx, cancel := context.WithTimeout(r.ctx, askTimeout)
		defer cancel()
		w.Usage = mon.topOf(ctx, health.UsageSeconds, usage.RowsMax).Usage()
		if w.History, err = mon.uncompactedHistory(ctx, view, w.Usage.Bytes); err != nil {
			return nil, err
		}
		if w.Usage.AlmostFull() {
			w.Usage.Large = mon.largePrefixes(r.ctx, view)
		}
	}
	if lifetime := mon.gate.IDs.Lifetime(); lifetime < requestid.Retention {
		w.ShortKeyLifetime = lifetime
	}
	visible := quotas{mon.member}.visibleQuotas(view, access)
	w.PrefixQuotas, w.UserQuotas = visible.Usage()
	w.Usage.FinishedJobsCount = visible.FinishedJobsCount
	for i := range w.Usage.Prefixes {
		if p := &w.Usage.Prefixes[i]; p.BytesMax > 0 {
			p.OldBytes = max(0, view.StoredUsage(p.Prefix).Bytes-view.QuotaUsage(p.Prefix).Bytes)
		}
	}
	addServices(&w, mon.options.Services.All(), access)
	reports, err := read(mon.member, r, (*reader).reports)
	if err != nil {
		return nil, err
	}
	w.Rejections, w.SharedNames = rejections(*reports, access), sharedNames(*reports, access)
	if view.Users().Enabled() && access.Root() == nil {
		w.SharedReportRoles = sharedReportRoles(view, *reports)
	}
	folders, err := read(mon.member, r, (*reader).releaseFolders)
	if err != nil {
		return nil, err
	}
	for _, f := range folders.Folders {
		if f.Abandoned {
			w.AbandonedReleases = append(w.AbandonedReleases, f.Folder)
		}
	}
	queues, err := read(mon.member, r, func(r *reader) (*queueSurvey, error) { return r.surveyQueues(access) })
	if err != nil {
		return nil, err
	}
	w.DeadJobs, w.LongJobs = queues.dead, queues.long
	if w.Setback, err = recentSetback(view, time.Now()); err != nil {
		return nil, err
	}
	return &apiclient.Findings{Findings: w.Findings()}, nil
}

// largePrefixes returns the result of countLarge, or nil if that takes too long.
func (mon *monitor) largePrefixes(ctx context.Context, view *state.View) []health.PrefixUsage {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	var top apiclient.Top
	if counted := mon.large.result(ctx); counted != nil {
		setRows(&top, view, *counted)
	}
	return top.Usage().Prefixes
}

// recentSetback returns the last step back of the leader's clock, or nil if it is compacted or older than a day.
func recentSetback(view *state.View, now time.Time) (*health.Setback, error) {
	all, err := state.Clock{View: view, Now: now.UnixMilli()}.Setbacks()
	if err != nil || len(all) == 0 {
		return nil, err
	}
	last := all[len(all)-1]
	from, to := milliseconds(last.From), milliseconds(last.To)
	age := min(now.Sub(from).Abs(), now.Sub(to).Abs()) // either may be the right time
	if age > 24*time.Hour || last.After < view.Compacted {
		return nil, nil
	}
	return &health.Setback{After: int64(last.After), From: from, To: to}, nil
}

// uncompactedHistory returns nil if the history is compacted automatically, or has not been counted yet.
func (mon *monitor) uncompactedHistory(ctx context.Context, view *state.View, diskBytes int64) (*health.History, error) {
	if compacts(mon.options.Settings()) {
		return nil, nil
	}
	counted := mon.census.result(ctx)
	since, _, err := view.TimeOf(max(1, view.Compacted))
	if counted == nil || since == 0 || err != nil {
		return nil, err
	}
	var stored, history float64
	for prefix, row := range counted.Prefixes {
		if state.TopLevel(prefix) == prefix { // the rows of longer prefixes are parts of these
			stored, history = stored+row.Values[usage.Bytes], history+row.Values[usage.HistoryBytes]
		}
	}
	// The quota limits the size on disk, which compression can make smaller than the count.
	history *= min(1, float64(diskBytes)/max(1, stored))
	return &health.History{Bytes: int64(history), Age: time.Since(milliseconds(since)), Compacted: view.Compacted > 0}, nil
}

// addServices adds the services that are down, or have a failing instance.
func addServices(w *health.Workload, all []*services.Service, access state.Access) {
	for _, s := range all {
		key, end := services.Range(s.Name)
		switch {
		case s.Name == machines.Service || access.Read([]byte(key), []byte(end)) != nil:
		case s.Down():
			w.DownServices = append(w.DownServices, s.Name)
		case s.Count()[services.Failing] > 0:
			w.DegradedServices = append(w.DegradedServices, s.Name)
		}
	}
}
