//go:build process

package world

import (
	"context"
	"encoding/base64"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/system/pause"
)

// A script uses the programs' keys, lock and queue through the commands or one of the HTTP APIs, so the same checkers apply to it.
type script struct {
	*process
	*httpClient
	session session
}

// scriptParts are the activities of a script, by its API.
var scriptParts = map[string][]func(script, context.Context){
	"api":      {script.keys, lockWith(script.lockAPI), script.enqueue, script.work},
	"commands": {script.keys, script.watch, script.enqueueCommand},
	"v2":       {script.keys, script.watch},
	"gateway":  {script.keys, script.watch, lockWith(script.lockGateway)},
}

// runScript runs a script for at least as long as the faults of a burst usually take. The target is "API SERVER".
func runScript(w *world, target string, length time.Duration) {
	api, server, _ := strings.Cut(target, " ")
	_ = w.machines[scriptName].start().run(func(p *process) error {
		ctx, cancel := context.WithTimeout(p.ctx, min(15*time.Second+length, recoveryTime))
		defer cancel()
		web := p.newHTTPClient(w.machines[server], shopUser)
		s := script{p, web, p.newSession(shopUser, map[string]protocol{
			"api": apiProtocol{web}, "commands": commandProtocol{p}, "v2": v2Protocol{web, w.accessOf(shopUser)}, "gateway": gatewayProtocol{web},
		}[api])}
		var parts sync.WaitGroup
		for _, part := range scriptParts[api] {
			parts.Go(func() { part(s, ctx) })
		}
		parts.Wait()
		return nil
	})
}

func scriptTargets() []string {
	targets := slices.Repeat([]string{"commands " + proxyName}, 3) // the commands list all members, and ignore the server
	for _, api := range []string{"api", "v2", "gateway"} {
		for _, server := range []string{memberNames[0], memberNames[1], proxyName} {
			targets = append(targets, api+" "+server)
		}
	}
	return targets
}

func (s script) keys(ctx context.Context) {
	s.w.load(ctx, 250*time.Millisecond, func(*rand.Rand) { s.session.send(ctx, 1, 1) })
}

// watch runs one generated watcher at a time, for long enough to meet a fault.
func (s script) watch(ctx context.Context) {
	s.w.repeat(ctx, 500*time.Millisecond, func(random *rand.Rand) {
		ctx, cancel := context.WithTimeout(ctx, between(random, time.Second, 30*time.Second))
		defer cancel()
		s.session.watch(ctx, random)
	})
}

// A grant is a lock that a script has acquired.
type grant struct {
	token int64
	began time.Time // of its TTL
	renew func(context.Context) error
}

// lockWith returns an activity that holds the lock, and renews it once. acquire returns a function that releases the lock
// or leaves its queue, even with an error.
func lockWith(acquire func(script, context.Context) (grant, func(context.Context), error)) func(script, context.Context) {
	return func(s script, ctx context.Context) {
		w := s.w
		w.repeat(ctx, 2*time.Second, func(random *rand.Rand) {
			era := w.era.Load()
			g, release, err := acquire(s, ctx)
			holding, stop := context.WithCancel(ctx)
			if err == nil && !w.exempts("a lock that was acquired during a restore", w.era.Load() != era) && time.Since(g.began) < ttl {
				expiry := time.AfterFunc(time.Until(g.began.Add(ttl)), stop)
				w.broken(oneLockHolder, w.lock.acquired(holder{s.process, holding, g.token, era}))
				pause.For(holding, between(random, 0, 2*time.Second))
				if sent := time.Now(); g.renew(holding) == nil && expiry.Stop() {
					expiry.Reset(time.Until(sent.Add(ttl)))
				}
				pause.For(holding, between(random, 0, 2*time.Second))
			}
			stop()
			releasing, cancel := context.WithTimeout(s.ctx, requestTimeout)
			defer cancel()
			release(releasing)
		})
	}
}

func encode(text string) string { return base64.StdEncoding.EncodeToString([]byte(text)) }

// atoi returns 0 for a text that is not a number.
func atoi(text string) int64 {
	n, _ := strconv.ParseInt(text, 10, 64)
	return n
}
