package services

import (
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

// If no instance of a service passes, its silent instances get the traffic: when all heartbeats stop together, a network
// fault is more likely than the failure of every instance. That does not hold for an instance that was silent while
// another passed. It is dead or was succeeded, and a former primary must not get writes while its successor restarts.
//
// Heartbeats write nothing (SV1), so the keys do not say when a silence began. Each catalog therefore times the changes
// that it sees, on its own clock. Where it has seen too little, an instance remains a fallback.

// outlivedAfter is how long after the expiry of an instance another must have passed to exclude it. It allows for late
// events, and for leases that an election has extended.
const outlivedAfter = 5 * time.Second

// observe records what an event says about the heartbeats of an instance. Call it before applying the event.
func (s *entries) observe(in *entry, k kind, e *mvccpb.Event, at time.Time) {
	wasPassing := in.owns(in.keys[endpointKey])
	var passed time.Time
	switch {
	case e.Type == mvccpb.PUT && (k == endpointKey || (k == recordKey && wasPassing)):
		passed = at
	case k == endpointKey && wasPassing: // its lease may have expired, one TTL after the last heartbeat
		passed = at.Add(-time.Duration(in.record.TTL) * time.Second)
	}
	if passed.After(s.passed) {
		s.passed = passed
	}
	in.changed = at
}

// inherit sets the times of entries that were read anew, from those that they replace. old may be nil.
func (s *entries) inherit(old *entries, at time.Time) {
	if old == nil {
		old = new(entries)
	}
	s.passed = old.passed
	for id, in := range s.byID {
		in.changed = at
		if before := old.byID[id]; before != nil && (in.isLost || sameKeys(before, in)) {
			in.changed = before.changed
		}
	}
}

// fallback returns the instances that get traffic if none passes.
func (s *entries) fallback(instances []Instance) []Instance {
	return slices.DeleteFunc(slices.Clone(instances), func(in Instance) bool {
		return in.Status != Silent || s.passed.Sub(s.byID[in.ID].changed) > outlivedAfter
	})
}

// routes reports whether an instance is among Routed.
func (s *Service) routes(id string) bool {
	_, found := slices.BinarySearchFunc(s.Routed, id, func(in Instance, id string) int { return strings.Compare(in.ID, id) })
	return found
}
