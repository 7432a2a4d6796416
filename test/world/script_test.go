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

	"github.com/kvorum/kvorum/internal/base/pause"
	"github.com/kvorum/kvorum/test/linear"
)

// A script uses the programs' keys, lock and queue through the commands or one of the HTTP APIs, so the same checkers apply to it.
type script struct {
	*process
	*httpClient
}

// scriptParts are the activities of a script, by its API.
var scriptParts = map[string][]func(script, context.Context){
	"api":      {keysWith(script.sendAPI), lockWith(script.lockAPI), script.enqueue, script.work},
	"commands": {keysWith(script.sendCommand), watchWith(script.watchCommand), script.enqueueCommand},
	"v2":       {keysWith(script.sendV2), watchWith(script.watchV2)},
	"gateway":  {keysWith(script.sendGateway), watchWith(script.watchGateway), lockWith(script.lockGateway)},
}

// runScript runs a script for at least as long as the faults of a burst usually take. The target is "API SERVER".
func runScript(w *world, target string, length time.Duration) {
	api, server, _ := strings.Cut(target, " ")
	_ = w.machines[scriptName].start().run(func(p *process) error {
		ctx, cancel := context.WithTimeout(p.ctx, min(15*time.Second+length, recoveryTime))
		defer cancel()
		s := script{p, p.newHTTPClient(w.machines[server], shopUser)}
		var parts sync.WaitGroup
		for _, part := range scriptParts[api] {
			parts.Go(func() { part(s, ctx) })
		}
		parts.Wait()
		return nil
	})
}

func scriptTargets() []string {
	targets := slices.Repeat([]string{"commands " + proxyName}, 3) // the commands list all members, and only a watch asks the proxy for a revision
	for _, api := range []string{"api", "v2", "gateway"} {
		for _, server := range []string{memberNames[0], memberNames[1], proxyName} {
			targets = append(targets, api+" "+server)
		}
	}
	return targets
}

func keysWith(send func(script, context.Context, *linear.Operation) error) func(script, context.Context) {
	return func(s script, ctx context.Context) {
		s.useKeys(ctx, func(ctx context.Context, o *linear.Operation) error { return send(s, ctx, o) }, func(string) {})
	}
}

// watchWith returns an activity that watches the shared keys from the current revision, and begins again after an error.
func watchWith(watch func(script, context.Context, *watchRecord) error) func(script, context.Context) {
	return func(s script, ctx context.Context) {
		for pause.For(ctx, time.Second) {
			var now gatewayRange
			err := s.callJSON(ctx, "POST /v3/kv/range", `{"key":"`+encode(keysPrefix)+`"}`, &now)
			if err == nil {
				err = watch(s, ctx, s.w.history.newWatch(s.name, now.Header.Revision+1))
			}
			s.logf("the watch has ended: %v", err)
		}
	}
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
			if err == nil && w.era.Load() == era && time.Since(g.began) < ttl {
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
