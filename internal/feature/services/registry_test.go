package services

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv/memstore"
)

func (c contest) drain() {
	c.Helper()
	if _, err := (Drain{Service: "web", ID: "n1"}).Apply(c.Context(), c.store.Store); err != nil {
		c.Fatal(err)
	}
}

// hasEndpoint reports whether the instance is passing.
func (c contest) hasEndpoint(r *Registration) bool {
	return slices.Contains(c.store.Keys(Prefix), r.address().key(endpointKey))
}

func TestHeartbeat_AppliesANewTTL(t *testing.T) {
	for _, ttl := range []time.Duration{DefaultTTL / 2, 2 * DefaultTTL} {
		withContest(t, func(c contest) {
			r := process("10.0.0.1:80", "")
			c.beat(r, "ok")
			r.TTL = ttl
			c.beat(r, "ok")
			time.Sleep(ttl - time.Millisecond)
			before := c.hasEndpoint(r)
			time.Sleep(2 * time.Millisecond)
			if after := c.hasEndpoint(r); !before || after {
				c.Errorf("the instance passes just before its TTL of %v ends: %t; just after: %t", ttl, before, after)
			}
		})
	}
}

func TestHeartbeat_KeepsTheInstanceIfItsResponseIsLost(t *testing.T) {
	withContest(t, func(c contest) {
		r := process("10.0.0.1:80", "")
		lossy := c.store.Client(func(call memstore.Call) error {
			if err := call.Execute(); err != nil || !call.Writes() {
				return err
			}
			return context.DeadlineExceeded
		})
		if _, err := Heartbeat(c.Context(), lossy, r); err == nil || !c.hasEndpoint(r) {
			c.Errorf("after the error %v, the keys are %q", err, c.store.Keys(Prefix))
		}
	})
}

func TestHeartbeat_ObeysADrainBetweenItsReadAndItsWrite(t *testing.T) {
	withContest(t, func(c contest) {
		r := process("10.0.0.1:80", "starting")
		c.beat(r, "ok")
		r.Failing = ""
		overtaken := c.store.Client(func(call memstore.Call) error {
			if call.Writes() {
				c.drain()
			}
			return call.Execute()
		})
		if result, err := Heartbeat(c.Context(), overtaken, r); err != nil || result.Status != Drained || c.hasEndpoint(r) {
			c.Errorf("the instance is %q (%v), with the keys %q", result.Status, err, c.store.Keys(Prefix))
		}
	})
}
