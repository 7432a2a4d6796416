package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os/exec"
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
	secure     bool
	proxied    bool
	roundTrip  time.Duration

	programs [columns]string // that play the users; set by prepare
}

// applicationSections measures what applications do, through the Go client of each store.
func applicationSections(o options) (all []*section) {
	uses, _ := parseUses(o.uses) // options.validate reports the error
	for _, a := range []*application{
		{name: "apps", what: "users with one call each"},
		{name: "apps-secure", what: "users with mTLS and permissions", secure: true},
		{name: "apps-proxy", what: "users behind kvorum's proxy", proxied: true},
		{name: "apps-distant", what: "users with a round trip of 20 ms", roundTrip: 20 * time.Millisecond},
	} {
		s := &section{
			Name: a.name, What: a.what, in: applicationGroup, members: 3, repeated: true, prepare: a.prepare,
			mutual: a.secure, alone: a.proxied, zooKeeper: !a.secure && !o.tls,
		}
		for _, u := range uses {
			s.steps = append(s.steps, func(ctx context.Context, h *target) ([]measure, error) { return a.measure(ctx, h, u) })
		}
		all = append(all, s)
	}
	return all
}

func (a *application) prepare(ctx context.Context, h *target) (err error) {
	if h.isZooKeeper() {
		return a.prepareZooKeeper(ctx, h)
	}
	a.programs[h.column], err = buildClients(ctx, h.product, filepath.Dir(h.dir), usersSource)
	if err == nil && a.secure {
		err = h.addCertificateUser(ctx)
	}
	return err
}

// prepareZooKeeper builds ZooKeeper's users, and runs them until the JVM has compiled its hot paths.
func (a *application) prepareZooKeeper(ctx context.Context, h *target) error {
	root, err := moduleRoot()
	if err != nil {
		return err
	}
	a.programs[h.column] = filepath.Join(filepath.Dir(h.dir), "users-zookeeper")
	if err := compile(ctx, a.programs[h.column], filepath.Join(root, "test", "bench", "zookeeper"), "."); err != nil {
		return err
	}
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
	if u.isHTTP() && h.isZooKeeper() {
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
	users := exec.CommandContext(ctx, a.programs[h.column], "-operation", u.operation, "-users", fmt.Sprint(u.users),
		"-endpoints", strings.Join(endpoints, ","), "-value", fmt.Sprint(h.o.value), "-duration", duration.String())
	if h.isEtcd() {
		users.Args = append(users.Args, "-etcd")
	}
	if h.secure != nil {
		users.Args = append(users.Args, "-cert", h.secure.certFile, "-key", h.secure.keyFile)
	}
	var log bytes.Buffer
	users.Env, users.Stderr = plainEnvironment(), &log
	output, err := users.StdoutPipe()
	if err == nil {
		err = users.Start()
	}
	if err != nil {
		return nil, err
	}
	result, used, err := readResult(output, cpu)
	if err := errors.Join(err, users.Wait()); err != nil {
		return nil, fmt.Errorf("%v: %w: %s", u, err, &log)
	}
	return []measure{
		{name: u.String(), unit: perSecond, value: float64(result.Operations) / result.Elapsed.Seconds()},
		durationMeasure(u.String()+", p99", result.P99),
		durationMeasure(u.String()+", slowest", result.Slowest),
		durationMeasure(u.String()+", servers' CPU", used/time.Duration(max(1, result.Operations))),
	}, nil
}

// readResult follows the output of the users, and returns the servers' CPU time during their measurement too.
func readResult(output io.Reader, cpu func() (time.Duration, error)) (r driver.Result, used time.Duration, _ error) {
	lines := bufio.NewScanner(output)
	if !lines.Scan() || lines.Text() != driver.Measuring {
		return r, 0, errors.New("the users have not started")
	}
	before, beforeErr := cpu()
	if !lines.Scan() || lines.Text() != driver.Measured {
		return r, 0, errors.New("the users have ended early")
	}
	after, afterErr := cpu()
	lines.Scan()
	err := errors.Join(beforeErr, afterErr, json.Unmarshal(lines.Bytes(), &r))
	return r, after - before, err
}
