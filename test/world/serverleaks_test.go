//go:build process

package world

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"
)

// A server's usage depends on its clients, on its role, and on the parts that it has started on demand. To compare it
// exactly, the world measures a server only while it has no clients, and after requests that start all those parts. A
// member is compared with one that had the same role.

// checkServerLeaks stops the proxy, the balancer and the observer. The other clients must have stopped.
func (w *world) checkServerLeaks() {
	w.awaitUsage(w.proxyBaseline, w.measureProxy)
	for _, name := range []string{proxyName, balancerName} {
		w.machines[name].stop((*process).terminate)
	}
	w.observerProcess.kill()
	w.awaitUsage(w.memberBaseline, w.measureMembers)
}

func (w *world) measureProxy() (usage, error)   { return w.measureServers(proxyName) }
func (w *world) measureMembers() (usage, error) { return w.measureServers(memberNames...) }

// measureServers returns the highest usage for each role.
func (w *world) measureServers(names ...string) (usage, error) {
	servers := w.surviving(names)
	for _, m := range servers {
		if err := m.startAllParts(); err != nil {
			return nil, err
		}
	}
	time.Sleep(500 * time.Millisecond) // for the connections of those requests to close
	highest, stacks := usage{}, readStacks()
	for _, m := range servers {
		u := usage{}
		u.addProcess(m, stacks)
		metrics, err := m.metrics(requestTimeout)
		if err != nil {
			return nil, err
		}
		accepted := "counted connections of "
		if m.isMember() { // after a partition, a member may open a connection for another one, so only the sum is constant
			accepted = "connections of "
		}
		u[accepted+m.name] += metrics["kvorum_connections"]
		u["watchers of "+m.name] = metrics[memberWatchers] + metrics[proxyWatchers]
		role := m.name
		if m.isMember() {
			role = []string{followerRole, leaderRole}[metrics[isLeader]]
		}
		for name, n := range u {
			name = strings.Replace(name, " of "+m.name, " of the "+role, 1)
			highest[name] = max(highest[name], n)
		}
	}
	if _, ok := highest["watchers of the "+leaderRole]; !ok && slices.Equal(names, memberNames) {
		return nil, errors.New("no member leads")
	}
	return highest, nil
}

// surviving returns the named machines that are not broken for good.
func (w *world) surviving(names []string) (all []*machine) {
	for _, name := range names {
		if m := w.machines[name]; !m.lost.Load() {
			all = append(all, m)
		}
	}
	return all
}

// startAllParts makes a server start everything that it keeps after the first request that needs it.
func (m *machine) startAllParts() error {
	return m.w.machines[observerName].start().run(func(p *process) error {
		ctx, cancel := context.WithTimeout(p.ctx, requestTimeout)
		defer cancel()
		c := p.newHTTPClient(m, rootUser)
		for _, request := range []string{
			"GET /api/v1/services",             // the catalog of services, and the router's urgent lane
			"GET /api/v1/folder?prefix=/none/", // the ordinary lane
			"GET /api/v1/cluster",              // the connections for calls to the other members
		} {
			if _, err := c.call(ctx, request, ""); err != nil {
				return err
			}
		}
		watch, err := c.open(ctx, "POST /v3/watch", `{"create_request":{"key":"AA=="}}`) // the lane for watches
		if err != nil {
			return err
		}
		return watch.Body.Close()
	})
}

// The metrics that the world reads.
const (
	memberWatchers = "etcd_debugging_mvcc_watcher_total"
	proxyWatchers  = "kvorum_proxy_watchers"
	isLeader       = "etcd_server_is_leader"
)

// metrics returns the metrics of a server that have no labels.
func (m *machine) metrics(timeout time.Duration) (map[string]int, error) {
	observer := m.w.machines[observerName].start()
	defer observer.kill()
	ctx, cancel := context.WithTimeout(observer.ctx, timeout)
	defer cancel()
	response, err := observer.newHTTPClient(m, "").call(ctx, "GET /metrics", "", "Accept-Encoding", "identity")
	values := map[string]int{}
	for line := range strings.SplitSeq(response.body, "\n") {
		if name, value, _ := strings.Cut(line, " "); !strings.ContainsAny(name, "#{") {
			values[name] = int(atoi(value))
		}
	}
	return values, err
}

// watchersOf has the functions that wait for events while the load is stopped, and the number of watchers that each call holds.
var watchersOf = map[string]int{
	"internal/connect/view.(*watcher).run":         1,
	"internal/feature/route/longpoll.firstEvent":   1,
	"internal/feature/queue.(*queue).reserveRound": 3,
	"test/world.grpcProtocol.watch":                1,
}

// After a renaming, each run would otherwise report leaked watchers. A program contains the names of its functions for stack traces.
func TestWatchersOf_NamesFunctionsThatExist(t *testing.T) {
	self, err := os.Executable()
	must(err)
	program, err := os.ReadFile(self)
	must(err)
	for function := range watchersOf {
		if !bytes.Contains(program, []byte("github.com/kvorum/kvorum/"+function+"\x00")) {
			t.Errorf("there is no function %s", function)
		}
	}
}

// checkOrphans waits until no server has a watcher for which no goroutine waits. A goroutine that is just renewing its
// watchers hides that many orphans from one sample, so three in a row must pass once any has failed.
func (w *world) checkOrphans() {
	needed := 1
	w.await(boundedGrowth, cleanupTime, func() error {
		for ; ; time.Sleep(300 * time.Millisecond) {
			if err := w.findOrphans(); err != nil {
				needed = 3
				return err
			}
			needed--
			if needed == 0 {
				return nil
			}
		}
	})
}

// findOrphans compares the watchers at servers with those that goroutines hold. A baseline would not do while clients run:
// workers and long polls share watchers if they happen to use the same server.
func (w *world) findOrphans() error {
	atMembers, atProxy, stacks := -1, 0, readStacks() // one watcher records the history
	waiting, served := map[string]int{}, map[string]int{}
	for _, m := range w.machines {
		for _, s := range m.stacksIn(stacks) {
			for _, function := range s.functions {
				held := s.count * watchersOf[function]
				if held > 0 {
					waiting[m.name] += held
				}
				atMembers -= held
				if m.name == proxyName || m.route() == w.machines[proxyName] {
					atProxy -= held
				}
			}
		}
	}
	for _, m := range w.surviving(append([]string{proxyName}, memberNames...)) {
		metrics, err := m.metrics(requestTimeout)
		if err != nil {
			return err
		}
		atMembers += metrics[memberWatchers]
		atProxy += metrics[proxyWatchers]
		served[m.name] = metrics[memberWatchers] + metrics[proxyWatchers]
	}
	if atMembers > 0 || atProxy > 0 {
		return fmt.Errorf("%d watchers at the members and %d at the proxy have no client: the servers have %v, and the clients wait for %v",
			max(0, atMembers), max(0, atProxy), served, waiting)
	}
	return nil
}
