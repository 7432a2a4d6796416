//go:build process

package world

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"runtime/pprof"
	"slices"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/protocol/keyspace"
	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/system/simhook"
)

// usage holds the amounts of the resources that could leak, by name.
type usage map[string]int

// rest stops the load, and waits until its jobs and visitors are done. The programs keep running.
func (w *world) rest() {
	w.resting.Store(true)
	w.overloaded.Store(false)
	w.await(noLostJob, cleanupTime, w.jobs.doneCheck())
	pause.Until(w.ctx, 100*time.Millisecond, 2*requestTimeout, func() bool { return w.visitors.Load() == 0 })
}

// sample measures until it succeeds.
func (w *world) sample(measure func() (usage, error)) (u usage) {
	w.await(boundedGrowth, recoveryTime, func() (err error) {
		u, err = measure()
		return err
	})
	return u
}

// measureBaseline records the usage before the first step. It takes the median of three samples, since a heartbeat in progress
// adds goroutines, and a report in progress replaces some.
func (w *world) measureBaseline() {
	w.rest()
	defer w.resting.Store(false)
	var samples [3]usage
	baseline := usage{}
	for i := range samples {
		time.Sleep(850 * time.Millisecond)
		samples[i] = w.sample(w.measureClients)
		maps.Copy(baseline, samples[i])
	}
	for name := range baseline {
		a, b, c := samples[0][name], samples[1][name], samples[2][name]
		baseline[name] = max(min(a, b), min(max(a, b), c))
	}
	w.baseline = baseline
}

// checkClientLeaks compares the usage of the clients with that before the first step, once the load has stopped. It then
// stops them.
func (w *world) checkClientLeaks() {
	for _, m := range w.machines {
		if m.lost.Load() && !m.isMember() {
			defer m.CutOff()() // the kernel of a frozen machine would keep its connections alive
		}
	}
	w.network.TimeOutLost()
	var traffic sync.WaitGroup
	traffic.Go(w.checkIdleTraffic)
	w.awaitUsage(w.baseline, w.measureClients)
	w.checkOrphans()
	traffic.Wait()
	w.checkDeregistration()
	for name := range w.services() {
		w.machines[name].stop((*process).terminate)
	}
}

// allowance returns 0 for a resource that is compared exactly.
func (w *world) allowance(resource string) int {
	switch kind, _, _ := strings.Cut(resource, " of "); {
	case strings.Contains(resource, detailMark):
		return 0
	case kind == "health monitors": // one for each endpoint with a pending call
		return len(memberNames)
	case kind == "call streams' goroutines": // three for each endpoint that has been busy
		return 3 * len(memberNames)
	case (kind == "connections" || kind == "counted connections") && w.exempts("a few leaked connections", !w.Strict):
		return 2
	case kind == "goroutines" && w.exempts("a few leaked goroutines", !w.Strict):
		return 12
	}
	return 0
}

// awaitUsage waits until each resource has once returned to its baseline.
func (w *world) awaitUsage(baseline usage, measure func() (usage, error)) {
	returned := map[string]bool{}
	w.await(boundedGrowth, cleanupTime, func() error {
		now, err := measure()
		if err != nil {
			return err
		}
		var excess []string
		for _, name := range slices.Sorted(maps.Keys(now)) {
			if now[name] <= baseline[name]+w.allowance(name) {
				returned[name] = true
			} else if total, _, _ := strings.Cut(name, detailMark); !returned[total] {
				excess = append(excess, fmt.Sprintf("%s: %d, but %d at the start", name, now[name], baseline[name]))
			}
		}
		if len(excess) > 0 {
			return errors.New(strings.Join(excess, "\n\t"))
		}
		return nil
	})
}

// detailMark separates the name of a resource from that of a part of it, which only explains a failure.
const detailMark = " in "

// measureClients returns what the running clients use, in their processes and at the servers.
func (w *world) measureClients() (usage, error) {
	u, stacks := usage{}, readStacks()
	for name := range w.services() {
		u.addProcess(w.machines[name], stacks)
	}
	return u, u.addStored(w)
}

// addStored counts leases, and the keys of recipes.
func (u usage) addStored(w *world) error {
	ctx, cancel := context.WithTimeout(w.ctx, requestTimeout+500*w.latency()) // a fleet has 40 leases, and each takes a call
	defer cancel()
	const queuesPrefix = "/kvorum/queues/"
	leases, err := w.observer.Leases(ctx)
	if err != nil {
		return err
	}
	var idLeases, idKeys int
	u["leases"] = 0
	for _, l := range leases.Leases {
		if keyspace.ClassOfLease(int64(l.ID)) == keyspace.ProducerLease {
			idLeases++
			continue
		}
		lease, err := w.observer.TimeToLive(ctx, l.ID, clientv3.WithAttachedKeys())
		if err != nil {
			return err
		}
		if len(lease.Keys) == 0 || isShops(string(lease.Keys[0])) {
			u["leases"]++
			u[fmt.Sprintf("leases%s%q with a TTL of %d", detailMark, lease.Keys, lease.GrantedTTL)]++
		}
	}
	for _, prefix := range []string{queuesPrefix, "/kvorum/services/", "/kvorum/reports/", lockName, expiringPrefix} {
		list, err := w.observer.Get(ctx, prefix, clientv3.WithPrefix(), clientv3.WithKeysOnly())
		if err != nil {
			return err
		}
		u["keys below "+prefix] = 0
		for _, pair := range list.Kvs {
			switch key := string(pair.Key); {
			case prefix == queuesPrefix && strings.Contains(key, "/ids/"):
				idKeys++
				if pair.Lease == 0 && !strings.HasSuffix(key, "/ids/") {
					u["idempotency keys that never expire"]++
				}
			case isShops(key):
				u["keys below "+prefix]++
			}
		}
	}

	// Idempotency keys outlast their jobs by design. The allowance is for the enqueues whose outcome is unknown.
	// Faults can prolong their leases by minutes, for which only the runs with pauses wait.
	if allowed := w.jobs.remembered() + 20; w.Pause > 0 {
		u["surplus idempotency keys"], u["surplus leases of producers"] = max(0, idKeys-allowed), max(0, idLeases-allowed)
	}
	return nil
}

// isShops is false for the keys that routines and the careless team leave behind.
func isShops(key string) bool { return strings.Contains(key, shopUser) }

// processLabel is the key of the profiler's label that goroutines inherit from their process.
const processLabel = "process"

// A stack is shared by some goroutines of a process.
type stack struct {
	count     int
	label     string
	functions []string // the innermost first
}

// readStacks parses the goroutine profile, since no other interface of the runtime shows labels.
func readStacks() (stacks []stack) {
	var profile strings.Builder
	must(pprof.Lookup("goroutine").WriteTo(&profile, 1))
	var count int
	var current *stack // nil if the record has no label
	for line := range strings.SplitSeq(profile.String(), "\n") {
		if number, _, ok := strings.Cut(line, " @ "); ok {
			count, current = int(atoi(number)), nil
		} else if label, ok := strings.CutPrefix(line, `# labels: {"`+processLabel+`":"`); ok {
			stacks = append(stacks, stack{count: count, label: strings.TrimSuffix(label, `"}`)})
			current = &stacks[len(stacks)-1]
		} else if fields := strings.Fields(line); current != nil && len(fields) > 2 {
			function, _, _ := strings.Cut(fields[2], "+0x")
			if !strings.Contains(function, "Group).Go.func") { // it would hide the function that the group has started
				current.functions = append(current.functions, strings.TrimPrefix(function, "github.com/kvorum/kvorum/"))
			}
		}
	}
	if len(stacks) == 0 {
		panic("the format of the goroutine profile has changed")
	}
	return slices.DeleteFunc(stacks, func(s stack) bool { return len(s.functions) == 0 })
}

// stacksIn returns the stacks of the machine's supervised process, unless that is excused.
func (m *machine) stacksIn(all []stack) []stack {
	p := m.live()
	return slices.DeleteFunc(slices.Clone(all), func(s stack) bool { return p == nil || m.isExcused() || s.label != p.label })
}

// addProcess counts the goroutines and connections of a machine. It omits the pools that are kept after any burst of
// requests, and have their own bounds: a server's idle workers, and the connections of net/http's clients.
func (u usage) addProcess(m *machine, stacks []stack) {
	owner := m.name
	if p := m.live(); p != nil && !m.isExcused() {
		dialed, abandoned := p.sockets.Connections()
		u["connections of "+owner], u["abandoned connections of "+owner] = len(dialed), abandoned
		for _, to := range dialed {
			u[fmt.Sprint("connections of ", owner, detailMark, "use for ", to)]++
		}
	}
	for _, s := range m.stacksIn(stacks) {
		count := s.count
		switch inner, outer := s.functions[0], s.functions[len(s.functions)-1]; {
		case inner == "internal/transport/rpc.(*workers).work", outer == "net/http.(*persistConn).writeLoop":
		case outer == "internal/transport/socket.(*pooled).accept", outer == "internal/server.(*startingPort).accept": // some starts leave one for each port
		case outer == "net/http.(*persistConn).readLoop" && inner != outer: // otherwise it waits for a body to be closed
			u["connections of "+owner] -= count
		case slices.Contains(s.functions, "internal/connect/failover.(*Pool).monitor"):
			u["health monitors of "+owner] += count
		case slices.ContainsFunc(s.functions, func(f string) bool { return strings.HasPrefix(f, "internal/connect/callstream.(*Stream).Run") }):
			u["call streams' goroutines of "+owner] += count
		default:
			u["goroutines of "+owner] += count
			u["goroutines of "+owner+detailMark+inner+" from "+outer] += count
		}
	}
}

// The packets that a client may send in a second, on average over trafficWindow. A packet is a dial or a write, so each
// request that is not sent together with another one counts, as does each ping and each update of a flow-control window.
const (
	idlePacketsMax    = 20
	failingPacketsMax = 120
	proxyFactor       = 5 // the proxy also sends the requests of its clients

	trafficWindow = 5 * time.Second
)

// clients returns the supervised machines that connect to the cluster.
func (w *world) clients() []*machine {
	all := []*machine{w.machines[proxyName]}
	for name := range w.services() {
		all = append(all, w.machines[name])
	}
	return all
}

// countTraffic waits for trafficWindow, and checks the clients for which applies was true throughout.
func (w *world) countTraffic(ctx context.Context, state string, limit int, applies func(*machine) bool) {
	before := map[*machine]int{}
	for _, m := range w.clients() {
		before[m] = m.Sent()
	}
	for range trafficWindow / time.Second {
		maps.DeleteFunc(before, func(m *machine, _ int) bool { return !applies(m) })
		if !pause.For(ctx, time.Second) || len(before) == 0 {
			return
		}
	}
	for m, sent := range before {
		rate := float64(m.Sent()-sent) / trafficWindow.Seconds()
		if rate > float64(limit) && (m.name != proxyName || rate > float64(proxyFactor*limit)) {
			w.broken(boundedGrowth, fmt.Errorf("%s sends %.0f packets a second while it is %s", m.name, rate, state))
		}
		w.tally.add(checked+"traffic of "+state+" clients", 1)
	}
}

// checkIdleTraffic omits the proxy while it still pauses watchers. With a small queue, they catch up long after the load.
func (w *world) checkIdleTraffic() {
	pauses := simhook.ProxyQueue.Reached()
	w.countTraffic(w.ctx, "idle", idlePacketsMax, func(m *machine) bool {
		return !m.isExcused() && (m.name != proxyName || simhook.ProxyQueue.Reached() == pauses)
	})
}

// monitorTraffic checks the clients whose requests cannot succeed, until ctx ends.
func (w *world) monitorTraffic(ctx context.Context) {
	isDown := func(m *machine) bool { return m.isMute() || m.down.Load() > 0 }
	for ctx.Err() == nil {
		w.countTraffic(ctx, "failing", failingPacketsMax, func(m *machine) bool {
			hasLoad := m.name == proxyName || slices.Contains(w.programNames(), m.name)
			// In other outages, such as that of a quota, many requests of the load succeed.
			return m.down.Load() == 0 && (m.isMute() || w.countMembers(isDown) > 1 || !hasLoad && w.isOut())
		})
	}
}
