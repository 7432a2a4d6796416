package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/kvorum/kvorum/test/bench/internal/users/driver"
)

const (
	applicationGroup = "applications"
	usersSource      = "./test/bench/internal/users"

	// usersGrace is the time for users to connect, and to end their last operations.
	usersGrace = 2 * time.Minute
)

// application is a way in which users reach three members.
type application struct {
	name, what string
	published  string // the default of --uses with --page
	jetStream  bool   // only the operations of queues, beside NATS JetStream
	secure     bool
	proxied    bool
	shared     bool // all users have one client
	roundTrip  time.Duration

	programs [columns]string // that play the users; set by build
}

// applicationSections measures what applications do, through the Go client of each store.
func applicationSections(o options) (all []*section) {
	for _, a := range []*application{
		{
			name: "apps", what: "users with one call each",
			published: "put:32,put:300,get:32,lock,contend:150,enqueue,job:32,http-put:32,http-get:32",
		},
		{name: "apps-shared", what: "users that share one client", shared: true, published: "put:300,get:300,lock:300,enqueue:300"},
		{name: "apps-queues", what: "users of a work queue", jetStream: true, published: "enqueue,batch,job:32"},
		{name: "apps-secure", what: "users with mTLS and permissions", secure: true},
		{name: "apps-proxy", what: "users behind kvorum's proxy", proxied: true},
		{name: "apps-distant", what: "users with a round trip of 20 ms", roundTrip: 20 * time.Millisecond},
	} {
		s := &section{
			Name: a.name, What: a.what, in: applicationGroup, members: 3, repeated: true, build: a.build, prepare: a.prepare,
			mutual: a.secure, alone: a.proxied || a.jetStream, zooKeeper: !a.secure && !o.tls, jetStream: a.jetStream && !o.tls,
		}
		selected := o.uses
		if selected == "" && o.page != "" {
			selected = a.published
		}
		uses, _ := parseUses(selected) // options.validate reports the error
		for _, u := range uses {
			if a.jetStream && !u.isQueue() {
				continue
			}
			s.steps = append(s.steps, func(ctx context.Context, h *target) ([]measure, error) { return a.measure(ctx, h, u) })
		}
		all = append(all, s)
	}
	return all
}

// build builds the program that plays the users of a product.
func (a *application) build(ctx context.Context, o options, p product) (err error) {
	if !p.isZooKeeper() && !p.isJetStream() {
		a.programs[p.column], err = buildClients(ctx, p, o.programs, usersSource)
		return err
	}
	root, err := moduleRoot()
	if err != nil {
		return err
	}
	module := filepath.Join(root, "test", "bench", "zookeeper")
	if p.isJetStream() {
		module = natsModule(root)
	}
	a.programs[p.column] = filepath.Join(o.programs, "users-"+filepath.Base(module))
	return compile(ctx, a.programs[p.column], module, ".")
}

func (a *application) prepare(ctx context.Context, h *target) error {
	switch {
	case h.isZooKeeper():
		return a.warmUp(ctx, h)
	case a.secure:
		return h.addCertificateUser(ctx)
	}
	return nil
}

// warmUp runs ZooKeeper's users until the JVM has compiled its hot paths.
func (a *application) warmUp(ctx context.Context, h *target) error {
	progress("warming up %s", h.name)
	warmUp := []string{driver.Put, driver.Get, driver.Enqueue, driver.Contend, driver.Lock}
	for _, operation := range warmUp {
		duration := h.o.step / time.Duration(len(warmUp)) * 5 / 6 // the users add a fifth
		if _, err := a.run(ctx, h, use{operation, 32}, duration, urlsOf(h.members()), h.cpu); err != nil {
			return err
		}
	}
	return nil
}

func (a *application) measure(ctx context.Context, h *target, u use) ([]measure, error) {
	if u.isHTTP() && h.isZooKeeper() || u.operation == driver.Batch && (h.isZooKeeper() || h.isEtcd()) {
		return nil, nil
	}
	if u.isHTTP() && h.isEtcd() && a.secure {
		return nil, nil // its gateway rejects a certificate that names a user
	}
	members, cpu := h.members(), h.cpu
	first := h.round % len(members) // so that a single user does not always have the leader
	members = slices.Concat(members[first:], members[:first])
	endpoints := urlsOf(members)
	if a.roundTrip > 0 {
		for i, m := range members {
			link, closeLink, err := delayedLink(ctx, m.client, a.roundTrip/2)
			if err != nil {
				return nil, err
			}
			defer closeLink()
			endpoints[i] = m.url(link)
		}
	}
	if a.proxied {
		proxy, err := startProxy(ctx, h.product, filepath.Dir(h.dir), endpoints...)
		if err != nil {
			return nil, err
		}
		defer proxy.remove()
		endpoints = []string{proxy.url(proxy.client)}
		cpu = func() (time.Duration, error) {
			ofMembers, membersErr := h.cpu()
			ofProxy, proxyErr := proxy.cpu()
			return ofMembers + ofProxy, errors.Join(membersErr, proxyErr)
		}
	}
	return a.run(ctx, h, u, h.o.duration(), endpoints, cpu)
}

// run runs the program with the users. cpu returns the CPU time of the servers so far.
func (a *application) run(
	ctx context.Context, h *target, u use, duration time.Duration, endpoints []string, cpu func() (time.Duration, error),
) ([]measure, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*duration+usersGrace)
	defer cancel()
	command := []string{
		a.programs[h.column], "-operation", u.operation, "-users", fmt.Sprint(u.users), fmt.Sprint("-shared=", a.shared),
		"-endpoints", strings.Join(endpoints, ","), "-value", fmt.Sprint(h.o.value), "-duration", duration.String(),
	}
	if h.isEtcd() {
		command = append(command, "-etcd")
	}
	if h.secure != nil {
		command = append(command, "-cert", h.secure.certFile, "-key", h.secure.keyFile)
	}
	r, err := runUsers(ctx, h, command, cpu)
	if err != nil {
		return nil, fmt.Errorf("%v: %w", u, err)
	}
	measures := []measure{
		{name: u.String(), unit: perSecond, value: float64(r.Operations) / r.Elapsed.Seconds()},
		durationMeasure(u.String()+", servers' CPU", r.serverCPU/time.Duration(r.Operations)),
		durationMeasure(u.String()+", client's CPU", r.clientCPU/time.Duration(r.Operations)),
	}
	if h.o.pair { // latencies mean little while two clusters compete, and only a pair has new members for each load
		return append(measures, measure{name: u.String() + ", a member's memory", unit: byteCount, value: r.memory.anonymous}), nil
	}
	return append(measures, durationMeasure(u.String()+", p99", r.P99), durationMeasure(u.String()+", slowest", r.Slowest)), nil
}
