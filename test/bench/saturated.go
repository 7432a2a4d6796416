package main

import (
	"context"
	"fmt"

	"github.com/kvorum/kvorum/internal/testenv/load"
)

// saturated measures the most that three members can do.
func saturated(o options) *section {
	keys := load.Keys{Count: o.keys}
	turn := func(verb string, l load.Load) step {
		c := comparison{load: l, conns: o.conns, streams: o.streams, spread: true}
		return func(ctx context.Context, h *target) ([]measure, error) {
			r, _, err := runTurn(ctx, o, c, h.server, uint64(h.round))
			if err != nil {
				return nil, err
			}
			name := verb + " at saturation, "
			measures := []measure{{name: name + "throughput", unit: perSecond, value: r.Rate()}}
			measures = append(measures, latencyMeasures(name, &r.Latency)...)
			measures = append(measures, durationMeasure(name+"CPU time", r.PerRequest(r.ServerCPU)))
			if verb == "get" {
				return measures, nil
			}
			memory, err := h.memberMemory()
			return append(measures, memory.measures(name+"%s")...), err
		}
	}
	return &section{
		Name: "saturated", in: headlineGroup, members: 3, mutual: true, repeated: true,
		What:    fmt.Sprintf("three members, %d clients", o.conns*o.streams),
		prepare: storeKeys,
		steps: []step{
			turn("put", load.Put{Keys: keys, Value: o.value}),
			turn("get", load.Get{Keys: keys, Value: o.value}),
		},
	}
}

// otherRequests measures the throughput of three members with lists, watches and leases.
func otherRequests(o options) *section {
	turn := func(name string, c comparison) step {
		c.spread = true
		return func(ctx context.Context, h *target) ([]measure, error) {
			r, _, err := runTurn(ctx, o, c, h.server, uint64(h.round))
			if err != nil {
				return nil, err
			}
			return []measure{{name: name, unit: perSecond, value: r.Rate()}}, nil
		}
	}
	page := comparison{conns: 3, streams: 3, load: load.Page{Keys: load.Keys{Count: o.keys}, Value: o.value}}
	renewals := keepAlives(o)
	return &section{
		Name: "other", in: manualGroup, members: 3, mutual: true, repeated: true,
		What: "three members, saturated",
		prepare: func(ctx context.Context, h *target) error {
			if _, err := fillUp(ctx, o, h.server, renewals.fill, renewals.keys); err != nil {
				return err
			}
			return storeKeys(ctx, h)
		},
		steps: []step{
			turn("pages of 1,000 keys with a count", page),
			turn("events for 1,000 watchers of one key", watchMany(o)),
			turn("keep-alives of 10,000 leases", renewals),
		},
	}
}
