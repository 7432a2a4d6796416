package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	fleetGroup    = "fleets"
	expiredMetric = "etcd_debugging_server_lease_expired_total"
	freezeTime    = 15 * time.Second // longer than the TTL of the machines' leases
)

// fleetSections measures three members with many machines. etcd always gets plain ones, which have a watch and a lease.
func fleetSections(o options) (all []*section) {
	for _, v := range []fleetVariant{
		{name: "fleet", what: "follow, report, register and resolve five services", kind: "client"},
		{name: "fleet-plain", what: "have a watch and a lease of etcd's client", kind: plainKind},
		{name: "fleet-secure", what: "are those of fleet, with mTLS and a user", kind: "client", secure: true},
		{name: "fleet-pollers", what: "follow, report and register over HTTP", kind: "poller"},
		{name: "fleet-proxies", what: "are those of fleet, behind two proxies", kind: "client", proxies: 2},
		{name: "fleet-storm", what: "start at once, lose all members for 15 s, and then the leader", kind: "client", storm: true},
	} {
		all = append(all, &section{
			Name: v.name, What: grouped(o.machines) + " machines that " + v.what, in: fleetGroup,
			members: 3, apart: true, mutual: v.secure, steps: []step{v.measure},
		})
	}
	return all
}

// measure runs the phases of a variant. A phase that does not end in time has no figure, and ends the run.
func (v fleetVariant) measure(ctx context.Context, h *target) (all []measure, _ error) {
	f, err := startFleet(ctx, h, v)
	if err != nil {
		return nil, err
	}
	defer f.close()
	phases := []func(context.Context) ([]measure, error){f.start, f.idle, f.change, f.rollout}
	if v.storm {
		phases = []func(context.Context) ([]measure, error){f.start, f.freeze, f.idle, f.killLeader}
	}
	unfinished := measure{name: "phases that did not finish", unit: failures}
	for i, phase := range phases {
		measures, err := phase(ctx)
		if errors.Is(err, context.DeadlineExceeded) {
			progress("%v", err)
			unfinished.value = float64(len(phases) - i)
			break
		}
		if err != nil {
			return nil, err
		}
		all = append(all, measures...)
	}
	expired := f.expiredAtKilled
	for _, s := range f.members() {
		n, err := s.metric(ctx, expiredMetric)
		if err != nil {
			return nil, err
		}
		expired += n
	}
	all = append(all, unfinished, measure{name: "leases that expired, also of abandoned attempts", unit: failures, value: expired})
	deleted, err := f.countDepartures(ctx)
	if err != nil { // the cluster is still overloaded, which the other figures show
		progress("%v", err)
		return all, nil
	}
	return append(all, measure{name: "instances and reports of running machines that were deleted", unit: failures, value: deleted}), nil
}

// countDepartures returns how many keys of instances and reports have been deleted since the start.
func (f *fleet) countDepartures(ctx context.Context) (n float64, _ error) {
	const end = "/kvorum/services/end-of-benchmark"
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	_, putErr := f.operator.Put(ctx, end, "")
	if _, err := f.operator.Delete(ctx, end); err != nil || putErr != nil {
		return 0, errors.Join(putErr, err)
	}
	for r := range f.operator.Watch(ctx, "/kvorum/", clientv3.WithPrefix(), clientv3.WithRev(1), clientv3.WithFilterPut()) {
		for _, e := range r.Events {
			key := string(e.Kv.Key)
			if key == end {
				return n, nil
			}
			if !strings.HasPrefix(key, "/kvorum/releases/") {
				n++
			}
		}
	}
	return 0, errors.New("the history of the instances is incomplete")
}

// start starts the machines. Except in a storm, each process waits for those of the previous one.
func (f *fleet) start(ctx context.Context) (_ []measure, err error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	began := time.Now()
	for first := 0; first < f.target.o.machines && err == nil; first += processMachines {
		if err = f.launch(first); err == nil && !f.storm {
			err = f.awaitLine(ctx, "started")
		}
	}
	if err == nil {
		err = f.awaitLine(ctx, "started")
	}
	return []measure{durationMeasure("all have started after", time.Since(began))}, err
}

// settle waits for the reports and repetitions that follow the previous phase.
func (f *fleet) settle(ctx context.Context) error { return wait(ctx, f.target.o.step/6) }

// fleetCounters are totals since the start.
type fleetCounters struct {
	at                         time.Time
	members, proxies, machines time.Duration // CPU time
	received, sent             float64       // gRPC messages of the members
}

func (f *fleet) counters(ctx context.Context) (c fleetCounters, err error) {
	for _, s := range f.members() {
		received, receivedErr := s.metric(ctx, "grpc_server_msg_received_total")
		sent, sentErr := s.metric(ctx, "grpc_server_msg_sent_total")
		c.received += received
		c.sent += sent
		err = errors.Join(err, receivedErr, sentErr)
	}
	cpuOf := func(all ...*server) (sum time.Duration) {
		for _, s := range all {
			used, cpuErr := s.cpu()
			sum, err = sum+used, errors.Join(err, cpuErr)
		}
		return sum
	}
	c.at, c.members, c.proxies, c.machines = time.Now(), cpuOf(f.target.server), cpuOf(f.proxies...), cpuOf(f.machines...)
	return c, err
}

func (f *fleet) idle(ctx context.Context) ([]measure, error) {
	settleErr := f.settle(ctx)
	before, beforeErr := f.counters(ctx)
	waitErr := wait(ctx, f.target.o.step/3)
	after, err := f.counters(ctx)
	var memory int64
	for _, s := range f.members() {
		kib, memoryErr := s.procNumber("status", "RssAnon")
		memory, err = memory+kib<<10, errors.Join(err, memoryErr)
	}
	seconds := after.at.Sub(before.at).Seconds()
	each := seconds * float64(f.target.o.machines)
	all := []measure{
		{name: "idle: messages to the members, per machine and second", unit: share, value: (after.received - before.received) / each},
		{name: "idle: messages from the members", unit: share, value: (after.sent - before.sent) / each},
		measure{name: "idle: cores of the members", unit: share, value: (after.members - before.members).Seconds() / seconds}.withGoal(goal{Of: ofBoth, AtMost: 1}),
		{name: "idle: cores of the machines", unit: share, value: (after.machines - before.machines).Seconds() / seconds},
		{name: "idle: anonymous memory of the members", unit: byteCount, value: float64(memory)},
	}
	if len(f.proxies) > 0 {
		all = append(all, measure{name: "idle: cores of the proxies", unit: share, value: (after.proxies - before.proxies).Seconds() / seconds})
	}
	return all, errors.Join(settleErr, beforeErr, waitErr, err)
}

// deliver writes a value, and returns how long it has taken to reach all machines.
func (f *fleet) deliver(ctx context.Context, value string) (time.Duration, error) {
	const timeout = 90 * time.Second
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	began := time.Now()
	err := f.members()[0].poll(ctx, time.Second, func() error {
		_, err := f.operator.Do(ctx, clientv3.OpPut(fleetKey, value))
		return err
	})
	if err == nil {
		err = f.awaitLine(ctx, "applied "+value)
	}
	return time.Since(began), err
}

func (f *fleet) change(ctx context.Context) ([]measure, error) {
	var times []float64
	for i := range 3 {
		took, err := f.deliver(ctx, "change-"+strconv.Itoa(i))
		if err = errors.Join(err, f.settle(ctx)); err != nil {
			return nil, err
		}
		times = append(times, micros(took))
	}
	return []measure{{name: "a change reaches all, median of three", unit: microseconds, value: median(times)}}, nil
}

// rollout releases a good value in three stages, and then runs the commands that read all reports.
func (f *fleet) rollout(ctx context.Context) ([]measure, error) {
	if f.kind == plainKind {
		return nil, nil
	}
	file := filepath.Join(f.dir, "app.yaml")
	if err := os.WriteFile(file, []byte("pool: released\n"), 0o600); err != nil {
		return nil, err
	}
	took, failure := f.command(ctx, "apply", file, "/app/", "--message", "benchmark", "--stages", "1,25%,100%", "--observe", "2s", "--yes")
	rolledBack := measure{name: "good releases that were not promoted", unit: failures}
	if failure != nil {
		progress("%v", failure)
		rolledBack.value, took = 1, 0
	}
	all := []measure{durationMeasure("a release in three stages", took), rolledBack}
	err := f.settle(ctx)
	for _, name := range []string{"machines", "doctor"} {
		took, failure := f.command(ctx, name)
		if failure != nil { // findings change the exit code too
			progress("%v", failure)
		}
		all = append(all, durationMeasure("kvorum "+name, took))
	}
	return all, err
}

func (f *fleet) command(ctx context.Context, arguments ...string) (time.Duration, error) {
	flags := []string{"--endpoints", strings.Join(urlsOf(f.members()), ",")}
	if c := f.target.secure; c != nil {
		flags = append(flags, "--cacert", c.certFile, "--cert", c.certFile, "--key", c.keyFile)
	}
	command := exec.CommandContext(ctx, f.target.binary, slices.Concat(arguments, flags)...)
	command.Env = plainEnvironment()
	began := time.Now()
	output, err := command.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %w: %s", arguments[0], err, output[max(len(output)-1000, 0):])
	}
	return time.Since(began), err
}

func (f *fleet) freeze(ctx context.Context) ([]measure, error) {
	signal := func(which syscall.Signal) (err error) {
		for _, s := range f.members() {
			err = errors.Join(err, s.process.Process.Signal(which))
		}
		return err
	}
	if err := errors.Join(f.settle(ctx), signal(syscall.SIGSTOP), wait(ctx, freezeTime), signal(syscall.SIGCONT)); err != nil {
		return nil, err
	}
	took, err := f.deliver(ctx, "thawed")
	if err == nil {
		err = wait(ctx, f.target.o.step/2-took) // by default, the idle phase then ends a minute after the freeze
	}
	return []measure{durationMeasure("after the freeze, a change reaches all", took)}, err
}

// killLeader writes its change when an overload would have begun, since machines that fail to renew their leases add the most work.
func (f *fleet) killLeader(ctx context.Context) (_ []measure, err error) {
	lead, err := leader(ctx, f.members())
	if err != nil {
		return nil, err
	}
	if f.expiredAtKilled, err = lead.metric(ctx, expiredMetric); err != nil {
		return nil, err
	}
	f.killed = lead
	if _, err := lead.stop(syscall.SIGKILL); err != nil {
		return nil, err
	}
	if err := wait(ctx, freezeTime); err != nil {
		return nil, err
	}
	took, err := f.deliver(ctx, "elected")
	return []measure{durationMeasure("15 s after the leader's death, a change reaches all", took)}, err
}
