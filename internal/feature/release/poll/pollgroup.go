package poll

import (
	"cmp"
	"context"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/internal/feature/route/siblings"
	"github.com/kvorum/kvorum/internal/feature/services"
)

const (
	// pollGapMax is the time within which a live process polls again, and abortedGapMax the same after it has closed its connection.
	pollGapMax, abortedGapMax = 6 * time.Second, 2 * time.Second

	// siblingsReturn is the time within which the libraries reach a server that has restarted.
	siblingsReturn = 1500 * time.Millisecond

	siblingSilent = "the process %s has crashed or hangs, or has exited without closing its client"
)

type (
	pollers = siblings.Group[poller, sentReport]
	sibling = siblings.Sibling[poller]
)

// A poller is what a server remembers of a process.
type poller struct {
	Poll               // its last one
	last, sent version // Poll.Version, and the version of the last response
}

// sentReport is the last report that was stored for a group.
type sentReport struct {
	report  machines.Report
	by      string // the ID of the process
	at      time.Time
	isOwner bool
}

// A groupPoll is a poll among those of its siblings: the processes that use one machine name on one machine. Most pollers have none.
//
// The group has one report, and one token that identifies it as a process (RO5). So workers may come and go without the publisher
// seeing a restart. Each poll sends the report of the group's representative: a process that has failed, or else the one that is
// furthest behind. A release is therefore confirmed only when all processes have confirmed it.
//
// A process that stops polling without announcing it keeps its last version, and so delays confirmations. If it had nothing to do,
// it is soon forgotten. If it had a candidate, or new content to apply, the group reports its silence as a failure of that content.
//
// A new process cannot know whether the known ones are its siblings or its predecessors. It waits for one of them to poll again. If
// none does, it starts a new group with a token of its own, and the publisher sees a crash, as it does for a single process.
type groupPoll struct {
	own     poller
	visit   *siblings.Visit[poller, sentReport]
	sender  *machines.Sender
	token   string          // for the response; empty unless the process has had siblings
	holding machines.Report // the last report that sender has stored
}

// join adds a poll to its group. The caller must call visit.End.
func (ps *Polls) join(ctx context.Context, f release.Folder, p Poll, last version) *groupPoll {
	g := &groupPoll{own: poller{p, last, last}}
	subject := fmt.Sprintf("%q %q %q", f.Prefix, p.Machine.Name, p.Machine.Target)
	if p.Version != "" {
		p.Sibling.OwnToken = p.Process
	}
	g.visit = ps.groups.Enter(p.Sibling, subject, func(known *poller) { *known = g.own })
	if p.Sibling.ID != "" && !p.Stopping {
		g.visit.Join(ctx)
	}
	g.visit.AwaitRestored(ctx, nil)
	token, shared := g.visit.Token(cmp.Or(p.Sibling.Token, p.Process))
	if shared {
		g.token = token
	}
	g.sender = machines.NewStatelessSender(token, p.Version == "" && token == p.Process)
	g.sender.MayRead = f.MayRead
	return g
}

func gapMax(s sibling) time.Duration {
	if s.Aborted {
		return abortedGapMax
	}
	return pollGapMax
}

// isSuspect reports whether the end of a process is evidence against its content.
func isSuspect(s sibling) bool {
	return !s.Helper && (s.State.sent.IsCandidate() || s.State.sent != s.State.last)
}

// A reporting is one state of a folder, for which a group composes its report.
type reporting struct {
	offer     release.Assignment // what the machine should have
	isCurrent func(version) bool // whether the folder still has the content of a version that is not a candidate
	compose   func(poller) machines.Report
}

// report returns the report of the group.
func (g *groupPoll) report(others *pollers, r reporting) machines.Report {
	others.Forget(func(s sibling) bool {
		sent := s.State.sent
		isRelevant := sent.Rollout == r.offer.Rollout && (sent.IsCandidate() || r.isCurrent(sent))
		return !isSuspect(s) || !isRelevant || s.Silence() > siblings.Memory
	})
	var all []poller
	for _, s := range slices.Concat(others.Live, others.Silent) {
		p := s.State
		if s.Silence() >= services.DefaultTTL {
			p.last, p.Error, p.Broken = p.sent, fmt.Sprintf(siblingSilent, cmp.Or(s.Name, s.ID)), true
		}
		all = append(all, p)
	}
	if !g.own.Stopping || g.own.Error != "" || len(all) == 0 {
		all = append(all, g.own)
	}
	report := r.compose(slices.MinFunc(all, func(a, b poller) int {
		return cmp.Or(
			cmp.Compare(a.rank(r.offer), b.rank(r.offer)),
			cmp.Compare(a.last.revision, b.last.revision), cmp.Compare(a.last.Round, b.last.Round),
			cmp.Compare(a.Sibling.ID, b.Sibling.ID), // all polls must choose the same one
		)
	}))
	report.Trying = report.Trying || slices.ContainsFunc(all, func(p poller) bool { return p.triesWithdrawn(r.offer) })
	return report
}

// triesWithdrawn reports whether a process has received a candidate that has since ended, and has not polled again. Its last poll
// then matches the offer, although it may serve the candidate, so the machine has not recovered (RO8).
func (p poller) triesWithdrawn(offer release.Assignment) bool {
	return p.sent.IsCandidate() && p.sent != p.last && p.sent.Rollout != offer.Rollout
}

// rank is lowest for the processes that most need to be reported.
func (p poller) rank(offer release.Assignment) int {
	switch {
	case p.Error != "" && p.last.Rollout == offer.Rollout:
		return 0
	case p.Error != "":
		return 1
	case p.Version == "" && !offer.IsCandidate(): // otherwise each start of a worker would cost two writes
		return 4
	case p.last.Assignment != offer:
		return 2
	}
	return 3
}

// send stores the report of the group, and withdraws it when its last process stops. It reports whether the group owns it (RO5).
func (g *groupPoll) send(ctx context.Context, f release.Folder, r reporting) (isOwner bool, _ error) {
	err := g.visit.WithSiblings(ctx, func(others *pollers) (err error) {
		if others.HasLeft {
			return services.ErrWithdrawn
		}
		sent, report, isLast := others.Written, g.report(others, r), false
		if g.own.Stopping {
			g.visit.Leave()
			// report has forgotten the silent processes, except for suspects.
			isLast = len(others.Silent) == 0 && !slices.ContainsFunc(others.Live, func(s sibling) bool { return !s.Helper })
		}
		// The cost for the cluster must not grow with the number of processes.
		isFresh := sent.by != g.own.Sibling.ID && time.Since(sent.at) < machines.Interval/2 && reflect.DeepEqual(sent.report, report)
		if isFresh && !isLast {
			isOwner = sent.isOwner
			return nil
		}
		began := time.Now()
		*sent = sentReport{}
		if isOwner, err = sendReport(ctx, f, g.sender, report, isLast); err == nil && !isLast {
			*sent, g.holding = sentReport{report, g.own.Sibling.ID, began, isOwner}, report
		}
		return err
	})
	return isOwner, err
}

// renew renews the report with one heartbeat. If it returns false, the caller must call send.
func (g *groupPoll) renew(ctx context.Context, f release.Folder, r reporting) bool {
	isUnchanged := false
	_ = g.visit.WithSiblings(ctx, func(others *pollers) error { // it fails only if ctx has ended
		isUnchanged = !others.HasLeft && reflect.DeepEqual(g.holding, g.report(others, r))
		return nil
	})
	return isUnchanged && g.sender.Renew(ctx, f.Store.WithCallTimeout(machines.Interval/2))
}
