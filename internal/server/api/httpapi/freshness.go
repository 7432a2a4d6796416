package httpapi

import (
	"context"
	"net/http"
	"strconv"
	"time"

	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/protocol/fault"
)

var staleHeader = route.Integer(apiclient.StaleHeader, "Seconds since a cut-off member was current.")

// showsData reports whether checkFreshness applies to a route. Diagnostic routes describe an outage themselves, and
// public ones must not let anonymous clients cause extra work.
func (row *memberRoute) showsData() bool { return row.OnlyReads() && !row.Diagnostic && !row.public }

var allowsStale = route.Boolean(apiclient.CurrentHeader, "If false, a member responds also without a quorum, and marks stale data.")

// checkFreshness runs before each handler that shows data, which may then read this member's own state. If that state
// may be behind, it fails a request that needs current data, and marks the response to any other. A request that
// browses keys needs current data unless it says otherwise.
func (mon *monitor) checkFreshness(r *request, browses bool) error {
	switch current := r.Header.Get(apiclient.CurrentHeader); {
	case current == "true":
		return mon.confirmCurrent(r.ctx)
	case browses && current != "false":
		return mon.awaitCurrent(r.ctx)
	}
	if mon.gate.Status().CutOff || !mon.gate.HandBack.CaughtUp(r.ctx) {
		age := time.Since(mon.started) - time.Duration(mon.currentAt.Load())
		r.Writer.Header().Set(apiclient.StaleHeader, strconv.Itoa(max(1, int(age.Seconds()))))
	}
	return nil
}

// awaitCurrent returns nil once this member has all committed writes. It waits as long as any linearizable read.
func (m *member) awaitCurrent(ctx context.Context) error {
	if _, err := m.gate.Reads.View(ctx, true); err != nil {
		return kvstore.Errorf(http.StatusServiceUnavailable, "this member cannot confirm that its data is current (%v): try "+
			"another one, or accept stale data with the header \"%s: false\"", err, apiclient.CurrentHeader)
	}
	return nil
}

// confirmCurrent returns nil once this member has all committed writes. It gives up early, because the client then tries
// the other members.
func (m *member) confirmCurrent(ctx context.Context) error {
	if m.gate.Status().CutOff {
		return fault.HandedBack
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if _, err := m.gate.Reads.View(ctx, true); err != nil {
		return fault.HandedBack
	}
	return nil
}
