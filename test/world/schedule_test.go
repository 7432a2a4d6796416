package world

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// A schedule describes a run.
type schedule struct {
	Seed   uint64 // for latencies and the choices of programs
	Length duration
	Setup  []string // the options that are on
	Steps  []step   // may overlap
}

// The options of a setup.
const (
	withPasswords = "passwords" // each team has a user
	withAgents    = "agents"    // machines that run sync; their names come first, so rollouts begin there
	withDistance  = "distance"  // packets take 20 to 40 ms instead of 0.5 to 1 ms
	withBackups   = "backups"   // the members save backups and changes in a directory

	// With one of these, a program and an agent connect through a load balancer.
	withTCPBalancer   = "tcp-balancer"
	withHTTP2Balancer = "http2-balancer"

	// withFleet replaces the programs and agents with twenty machines of all three kinds, which only follow the folder.
	withFleet = "fleet"
)

func (s schedule) has(option string) bool { return slices.Contains(s.Setup, option) }

func (s schedule) allows(a action) bool { return a.fits == nil || a.fits(s) }

// A step is one use of an action.
type step struct {
	At     duration
	Action string
	Target string   `json:",omitempty"`
	For    duration `json:",omitempty"`
}

func (s step) String() string {
	return fmt.Sprintf("%s %s for %v", s.Action, s.Target, time.Duration(s.For))
}

// duration is a time.Duration that JSON shows as text.
type duration time.Duration

func (d duration) MarshalText() ([]byte, error) { return []byte(time.Duration(d).String()), nil }

func (d *duration) UnmarshalText(text []byte) error {
	parsed, err := time.ParseDuration(string(text))
	*d = duration(parsed)
	return err
}

// String returns the schedule as JSON, with a line for each step.
func (s schedule) String() string {
	text, _ := json.Marshal(s) // all fields can be encoded
	return strings.ReplaceAll(string(text), `{"At"`, "\n\t"+`{"At"`)
}

// generate returns the schedule of a seed. Its steps come in bursts, so that they strike during each other's recovery.
// Most pauses between bursts exceed recoveryTime, which lets the checkers notice what does not recover. It uses the named
// actions, or else a random half of those that are not manual.
func generate(seed uint64, length time.Duration, names []string) schedule {
	random := rand.New(rand.NewPCG(seed, 0))
	s := schedule{Seed: seed, Length: duration(length)}
	for _, option := range []string{withPasswords, withAgents, withDistance, withBackups} {
		if random.IntN(2) == 0 {
			s.Setup = append(s.Setup, option)
		}
	}
	if random.IntN(5) == 0 {
		s.Setup = append(s.Setup, withFleet)
	}
	if balancer := pick(random, []string{"", "", withTCPBalancer, withHTTP2Balancer}); balancer != "" {
		s.Setup = append(s.Setup, balancer)
	}
	var chosen []action
	for _, name := range names {
		chosen = append(chosen, actionNamed(name))
	}
	for _, a := range actions {
		if len(names) == 0 && !a.manual && random.IntN(2) == 1 && a.name != breakForGood && (!a.long || length >= 10*time.Minute) {
			chosen = append(chosen, a)
		}
	}
	chosen = slices.DeleteFunc(chosen, func(a action) bool { return !s.allows(a) })
	add := func(a action, at time.Duration) step {
		one := step{At: duration(at), Action: a.name, For: duration(randomLength(random, length))}
		if len(a.targets) > 0 {
			one.Target = pick(random, a.targets)
		}
		s.Steps = append(s.Steps, one)
		return one
	}
	for at := between(random, 0, 10*time.Second); at < length && len(chosen) > 0; at += between(random, 10*time.Second, 2*recoveryTime) {
		end := at
		for range 1 + random.IntN(6) {
			a := pick(random, chosen)
			if a.meetsRollout && random.IntN(2) == 0 {
				s.Steps = append(s.Steps, step{At: duration(at), Action: "release", Target: goodRelease})
				at += between(random, time.Second, 3*observeMin) // its three stages take at least that long
			}
			end = max(end, at+time.Duration(add(a, at).For))
			at += between(random, 0, pick(random, []time.Duration{100 * time.Millisecond, 3 * time.Second, 15 * time.Second}))
		}
		at = max(at, end)
	}
	if random.IntN(2) == 0 && len(names) == 0 {
		add(actionNamed(breakForGood), between(random, 0, length))
	}
	slices.SortStableFunc(s.Steps, func(a, b step) int { return cmp.Compare(a.At, b.At) })
	return s
}

// randomLength returns the length of a step: around an election, around a TTL, beyond the minute that several timeouts
// have, or rarely beyond the two hours of a server's keepalive. Short runs have only short steps.
func randomLength(random *rand.Rand, run time.Duration) time.Duration {
	switch n := random.IntN(2000); {
	case run < time.Minute:
	case n == 0 && run >= 10*time.Minute:
		return between(random, 2*time.Hour, 130*time.Minute)
	case n < 300:
		return between(random, time.Minute, 160*time.Second)
	case n < 1200:
		return between(random, 3*time.Second, 30*time.Second)
	}
	return between(random, 10*time.Millisecond, 3*time.Second)
}

func between(random *rand.Rand, least, most time.Duration) time.Duration {
	return (least + time.Duration(random.Int64N(int64(most-least)))).Truncate(time.Millisecond)
}

func pick[T any](random *rand.Rand, all []T) T { return all[random.IntN(len(all))] }
