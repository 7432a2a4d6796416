package etcdimport

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"time"
)

// phase is the step of a conversion that the log and the probes report.
type phase int32

const (
	phaseConverting phase = iota
	phaseRehearsing
	phaseForwarding
	phaseWaiting
	phaseTakingOver
)

func (p phase) String() string {
	return [...]string{
		phaseConverting: "converting the data of etcd",
		phaseRehearsing: "rehearsing the takeover while etcd serves the clients of this member",
		phaseForwarding: "forwarding clients to etcd until most voters are swapped",
		phaseWaiting:    "waiting until most voters are swapped: too few etcd members run for a quorum",
		phaseTakingOver: "taking over from etcd",
	}[p]
}

// remindInterval is the time between two warnings about a phase in which clients wait.
const remindInterval = 5 * time.Second

// currentPhase responds to probes. The member is always live, and ready in phaseForwarding.
type currentPhase struct{ atomic.Int32 }

func (c *currentPhase) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	p := phase(c.Load())
	healthy := false
	switch r.URL.Path {
	case "/livez":
		healthy = true
	case "/readyz":
		healthy = p == phaseForwarding
	case "/health":
		healthy = p == phaseForwarding || r.URL.Query().Get("serializable") == "true"
	}
	if !healthy {
		w.WriteHeader(http.StatusServiceUnavailable)
	}
	if r.URL.Path == "/health" {
		fmt.Fprintf(w, `{"health":"%t","reason":%q}`, healthy, p)
	} else {
		fmt.Fprintln(w, p)
	}
}

// holdClients makes clients wait while etcd has no quorum. candidate is the result of takeover.Decide.
func (s *swap) holdClients(ctx context.Context, candidate uint64) error {
	p := phaseWaiting
	if candidate = cmp.Or(candidate, s.report.Load().Supports); candidate != 0 {
		p = phaseTakingOver
	} else if !s.others.complete() {
		return nil // It is too early to tell.
	}
	s.others.hurried.Store(p == phaseTakingOver)
	if !s.enter(p, candidate) && time.Now().After(s.remindAt) {
		s.remindAt = time.Now().Add(remindInterval)
		attrs := []any{"phase", p.String(), "remedy", s.remedy(p, candidate)}
		if s.report.Load().Unfit {
			attrs = append(attrs, "error", s.problem)
		}
		s.Logger.Warn("clients are waiting for the takeover", attrs...)
	}
	return s.clients.hold(ctx)
}

// enter switches to a phase, and reports whether it is a new one. If so, it logs the phase and the next steps.
func (s *swap) enter(p phase, candidate uint64) bool {
	if phase(s.phase.Swap(int32(p))) == p {
		return false
	}
	s.remindAt = time.Now().Add(remindInterval)
	s.Logger.Info(p.String(), "swapped-members", 1+len(s.others.reports()), "members", len(s.source.members.all),
		"next", s.remedy(p, candidate))
	return true
}

// remedy says how to continue from a phase, and how to return to etcd.
func (s *swap) remedy(p phase, candidate uint64) string {
	var next string
	switch {
	case p == phaseRehearsing:
		next = "Wait until this member is ready"
	case p == phaseForwarding:
		next = "Swap the next member"
	case s.report.Load().Unfit:
		next = "Swap another member, so that most voters can confirm one copy of the data"
	case p == phaseWaiting:
		next = "If etcd has lost its quorum, swap the next member now, and check the logs of those that are swapped. " +
			"If etcd still serves, do not: correct the peer certificates or the network of this member"
		if failures := s.others.failures(); len(failures) > 0 {
			next += " (" + strings.Join(failures, "; ") + ")"
		}
	case candidate == s.source.log.Member:
		next = "Wait, and check the logs of the other swapped members"
	case s.report.Load().Fenced:
		next = "Wait for " + s.name(candidate) + ", which is taking over, and start it again if it has stopped. If it is " +
			"lost, undo the swap of this member, and then swap it again together with the remaining members"
	default:
		next = "Wait for " + s.name(candidate) + ", which has the newest log, and start it again if it has stopped"
	}
	return next + ". " + s.rollbackAdvice()
}

// name returns the name of a member, or its ID.
func (s *swap) name(id uint64) string { return cmp.Or(s.source.members.all[id].Name, hex(id)) }
