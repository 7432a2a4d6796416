package main

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"github.com/kvorum/kvorum/internal/testenv/load"
)

const (
	rootUser = "root"
	password = "secret" // of all users that have one
)

// asRoot calls do with a client that may manage users, whether authentication is enabled
// or not.
func (s *server) asRoot(ctx context.Context, do func(*clientv3.Client) error) error {
	client, err := clientv3.New(clientv3.Config{
		Context: ctx, Endpoints: []string{s.url(s.client)}, TLS: s.trust(),
		Username: rootUser, Password: password, Logger: zap.NewNop(),
	})
	if err != nil {
		return err
	}
	return errors.Join(do(client), client.Close())
}

// addRoot creates the user that has to exist before authentication is enabled.
func (s *server) addRoot(ctx context.Context) error {
	return s.asRoot(ctx, func(c *clientv3.Client) error {
		_, err := c.UserAdd(ctx, rootUser, password)
		if err == nil {
			_, err = c.RoleAdd(ctx, rootUser)
		}
		if err == nil {
			_, err = c.UserGrantRole(ctx, rootUser, rootUser)
		}
		return err
	})
}

// authenticate enables authentication and returns a token of a user, or disables it if
// there is none.
func (s *server) authenticate(ctx context.Context, user string) (token string, err error) {
	err = s.asRoot(ctx, func(c *clientv3.Client) error {
		if user == "" {
			_, err := c.AuthDisable(ctx)
			return err
		}
		if _, err := c.AuthEnable(ctx); err != nil {
			return err
		}
		response, err := c.Authenticate(ctx, user, password)
		if err == nil {
			token = response.Token
		}
		return err
	})
	return token, err
}

// addUser creates a user whose permissions together contain all keys. There is a gap
// between each two, so that a server cannot merge them.
func (s *server) addUser(ctx context.Context, name string, keys load.Keys, permissions int) error {
	return s.asRoot(ctx, func(c *clientv3.Client) error {
		_, err := c.UserAdd(ctx, name, password)
		if err == nil {
			_, err = c.RoleAdd(ctx, name)
		}
		for i := 0; i < permissions && err == nil; i++ {
			first := uint64(i) * keys.Count / uint64(permissions)
			last := uint64(i+1)*keys.Count/uint64(permissions) - 1
			_, err = c.RoleGrantPermission(ctx, name, string(keys.Key(first)), string(keys.Key(last))+"\x00", clientv3.PermissionType(clientv3.PermReadWrite))
		}
		if err == nil {
			_, err = c.UserGrantRole(ctx, name, name)
		}
		return err
	})
}

// authCost compares puts and gets without authentication, and by users with one and with a
// thousand permissions. The same process serves all of them in turn.
func authCost(o options) *section {
	keys := load.Keys{Count: o.keys}
	put, get := load.Put{Keys: keys, Value: o.value}, load.Get{Keys: keys, Value: o.value}
	users := [3]string{"", "one", "thousand"}
	setUp := func(ctx context.Context, h *target) ([]measure, error) {
		_, err := fillUp(ctx, o, h.server, load.Put{Keys: keys, Value: o.value, Order: load.Scattered}, keys.Count)
		if err == nil {
			err = h.addRoot(ctx)
		}
		if err == nil {
			err = h.addUser(ctx, users[1], keys, 1)
		}
		if err == nil {
			err = h.addUser(ctx, users[2], keys, 1000)
		}
		return nil, err
	}
	cost := func(name string, l load.Load) step {
		return func(ctx context.Context, h *target) ([]measure, error) {
			var rates, ratios, cpus [3][]float64
			duration := o.duration()
			for round := range o.rounds {
				var results [3]turn
				for place := range users {
					i := (place + round) % len(users)
					token, err := h.authenticate(ctx, users[i])
					if err != nil {
						return nil, fmt.Errorf("log in as %q: %w", users[i], err)
					}
					result, err := h.run(ctx, l, load.Options{
						Conns: o.conns, Streams: o.streams, Token: token, Seed: uint64(round), Warmup: duration / 5, Duration: duration,
					})
					if err != nil {
						return nil, err
					}
					results[i] = turnOf(result)
				}
				for i, r := range results {
					rates[i], cpus[i] = append(rates[i], r.Rate), append(cpus[i], r.ServerCPU)
					ratios[i] = append(ratios[i], r.Rate/results[0].Rate)
				}
			}
			same := goal{Of: ofKvorum, AtLeast: 0.95}
			return []measure{
				{name: name + "s without authentication", unit: perSecond, value: median(rates[0])},
				measure{name: "with / without, one permission", unit: share, value: median(ratios[1])}.withGoal(same),
				measure{name: "with / without, 1000 permissions", unit: share, value: median(ratios[2])}.withGoal(same),
				{name: "CPU for a " + name + " without authentication", unit: microseconds, value: median(cpus[0])},
				{name: "with one permission", unit: microseconds, value: median(cpus[1])},
				{name: "with 1000 permissions", unit: microseconds, value: median(cpus[2])},
			}, nil
		}
	}
	return &section{Name: "auth-cost", What: "authentication", steps: []step{setUp, cost("put", put), cost("get", get)}}
}

// logins measures logins of a user who logged in before, and the puts of another client
// while many users log in for the first time.
func logins(o options) *section {
	const first = 40
	duration := o.duration()
	setUp := func(ctx context.Context, h *target) ([]measure, error) {
		err := h.addRoot(ctx)
		for round := 0; round < o.rounds && err == nil; round++ {
			err = h.asRoot(ctx, func(c *clientv3.Client) error {
				for _, name := range names(fmt.Sprintf("round%d-", round), first) {
					if _, err := c.UserAdd(ctx, name, password); err != nil {
						return err
					}
				}
				return nil
			})
		}
		return nil, err
	}
	again := func(ctx context.Context, h *target) ([]measure, error) {
		if _, err := h.authenticate(ctx, rootUser); err != nil {
			return nil, err
		}
		var rates, cpus []float64
		for range o.rounds {
			// Longer than a round, because a login can take very long.
			result, err := h.run(ctx, load.Login{Users: []string{rootUser}, Password: password}, load.Options{
				Conns: steadyConns, Streams: steadyStreams, Warmup: duration / 5, Duration: 3 * duration,
			})
			if err != nil {
				return nil, err
			}
			rates, cpus = append(rates, result.Rate()), append(cpus, micros(result.PerRequest(result.ServerCPU)))
		}
		return []measure{
			measure{name: "of a user who logged in before", unit: perSecond, value: median(rates)}.withGoal(goal{Of: ofBoth, AtLeast: 50}),
			{name: "CPU for each", unit: microseconds, value: median(cpus)},
		}, nil
	}
	together := func(ctx context.Context, h *target) ([]measure, error) {
		token, err := h.authenticate(ctx, rootUser)
		if err != nil {
			return nil, err
		}
		var took, before, during, ratios []float64
		put := load.Put{Keys: h.hot, Value: o.value}
		for round := range o.rounds {
			alone, err := h.run(ctx, put, load.Options{Token: token, Duration: duration})
			if err != nil {
				return nil, err
			}
			busy, err := h.runDuring(ctx, put, load.Options{Token: token}, func() error {
				users := names(fmt.Sprintf("round%d-", round), first)
				all, err := h.run(ctx, load.Login{Users: users, Password: password}, load.Options{Conns: first, Requests: first})
				if err == nil {
					took = append(took, micros(all.Elapsed))
				}
				return err
			})
			if err != nil {
				return nil, err
			}
			a, b := micros(alone.Latency.Quantile(0.99)), micros(busy.Latency.Quantile(0.99))
			before, during, ratios = append(before, a), append(during, b), append(ratios, b/a)
		}
		return []measure{
			{name: fmt.Sprintf("%d first logins at once", first), unit: microseconds, value: median(took)},
			{name: "another client's puts before, p99", unit: microseconds, value: median(before)},
			{name: "another client's puts meanwhile, p99", unit: microseconds, value: median(during)},
			measure{name: "meanwhile / before", unit: share, value: median(ratios)}.withGoal(goal{Of: ofKvorum, AtMost: 2}),
		}, nil
	}
	return &section{Name: "auth-logins", What: "logins", steps: []step{setUp, again, together}}
}

func names(prefix string, count int) []string {
	all := make([]string, count)
	for i := range all {
		all[i] = fmt.Sprint(prefix, i)
	}
	return all
}

// manyUsers compares a server with one user and the same server with many.
func manyUsers(o options) *section {
	const users, roles = 10_000, 1000
	type figures struct{ start, memory, change float64 }
	var without figures
	observe := func(ctx context.Context, h *target) (f figures, err error) {
		h.keys = load.Keys{Count: o.keys}
		if _, f.start, _, err = h.restart(ctx, syscall.SIGTERM, func() error { return nil }); err != nil {
			return f, err
		}
		resident, err := h.steadyMemory(ctx)
		if err != nil {
			return f, err
		}
		f.memory = float64(resident)
		f.change, err = h.changeUser(ctx)
		return f, err
	}
	before := func(ctx context.Context, h *target) ([]measure, error) {
		keys := load.Keys{Count: o.keys}
		_, err := fillUp(ctx, o, h.server, load.Put{Keys: keys, Value: o.value, Order: load.Scattered}, keys.Count)
		if err == nil {
			err = h.addRoot(ctx)
		}
		if err == nil {
			without, err = observe(ctx, h)
		}
		return []measure{
			{name: "start without them", unit: microseconds, value: without.start},
			{name: "memory without them", unit: byteCount, value: without.memory},
			{name: "change of a user without them", unit: microseconds, value: without.change},
		}, err
	}
	after := func(ctx context.Context, h *target) ([]measure, error) {
		if err := h.addMany(ctx, names("user", users), names("role", roles)); err != nil {
			return nil, err
		}
		with, err := observe(ctx, h)
		same := goal{Of: ofKvorum, AtMost: 1.2}
		return []measure{
			{name: "start", unit: microseconds, value: with.start},
			{name: "memory", unit: byteCount, value: with.memory},
			{name: "change of a user", unit: microseconds, value: with.change},
			measure{name: "start, with / without", unit: share, value: with.start / without.start}.withGoal(same),
			measure{name: "memory, with / without", unit: share, value: with.memory / without.memory}.withGoal(same),
			measure{name: "change of a user, with / without", unit: share, value: with.change / without.change}.withGoal(same),
		}, err
	}
	return &section{Name: "auth-users", What: fmt.Sprintf("%d users and %d roles", users, roles), alone: true, steps: []step{before, after}}
}

// changeUser returns the median time of granting a role to a user or revoking it.
func (s *server) changeUser(ctx context.Context) (float64, error) {
	var took []float64
	err := s.asRoot(ctx, func(c *clientv3.Client) error {
		for range 500 {
			began := time.Now()
			if _, err := c.UserGrantRole(ctx, rootUser, "system:monitor"); err != nil {
				return err
			}
			if _, err := c.UserRevokeRole(ctx, rootUser, "system:monitor"); err != nil {
				return err
			}
			took = append(took, micros(time.Since(began))/2)
		}
		return nil
	})
	return median(took), err
}

// addMany creates roles with a permission each, and users with a role each.
func (s *server) addMany(ctx context.Context, users, roles []string) error {
	return s.asRoot(ctx, func(c *clientv3.Client) error {
		// Each step needs the result of the one before.
		for _, step := range []func(i int) error{
			func(i int) error {
				if i >= len(roles) {
					return nil
				}
				_, err := c.RoleAdd(ctx, roles[i])
				if err == nil {
					_, err = c.RoleGrantPermission(ctx, roles[i], roles[i]+"/", roles[i]+"0", clientv3.PermissionType(clientv3.PermReadWrite))
				}
				return err
			},
			func(i int) error {
				_, err := c.UserAddWithOptions(ctx, users[i], "", &clientv3.UserAddOptions{NoPassword: true})
				if err == nil {
					_, err = c.UserGrantRole(ctx, users[i], roles[i%len(roles)])
				}
				return err
			},
		} {
			var all errgroup.Group
			all.SetLimit(64)
			for i := range users {
				all.Go(func() error { return step(i) })
			}
			if err := all.Wait(); err != nil {
				return err
			}
		}
		return nil
	})
}
