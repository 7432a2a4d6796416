package world

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/base/pause"
	"github.com/kvorum/kvorum/test/linear"
)

// A script uses the programs' keys, lock and queue through one of the HTTP APIs, so the same checkers apply to it.
type script struct {
	*process
	*httpClient
}

// scriptParts are the activities of a script, by its API.
var scriptParts = map[string][]func(script, context.Context){
	"api":     {keysWith(script.sendAPI), lockWith(script.lockAPI), script.enqueue, script.work},
	"v2":      {keysWith(script.sendV2), watchWith(script.watchV2)},
	"gateway": {keysWith(script.sendGateway), watchWith(script.watchGateway), lockWith(script.lockGateway)},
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

func scriptTargets() (targets []string) {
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

// sendAPI leaves the revision of a read at 0, since the response has none. It sends a swap as a read of the ETag and a
// conditional put.
func (s script) sendAPI(ctx context.Context, o *linear.Operation) error {
	path, headers := "/api/v1/kv?key="+o.Key, []string{"Idempotency-Key", o.Value}
	if o.Kind != linear.Put {
		r, err := s.call(ctx, "GET "+path, "")
		if err != nil && !hasStatus(err, http.StatusNotFound) {
			return err
		}
		if o.Kind == linear.Get || r.body != o.Old {
			o.Seen, o.SeenAt = r.body, atoi(r.Get("Kvorum-Revision"))
			return nil
		}
		if o.Old == "" {
			headers = append(headers, "If-None-Match", "*")
		} else {
			headers = append(headers, "If-Match", r.Get("ETag"))
		}
	}
	var result struct{ Revision int64 }
	err := s.callJSON(ctx, "PUT "+path, o.Value, &result, headers...)
	o.Revision, o.Done = result.Revision, err == nil && o.Kind == linear.Swap
	return err
}

type v2Response struct {
	Node struct {
		Value         string
		ModifiedIndex int64
		Dir           bool
	}
}

// sendV2 returns an error for a swap that fails, because the response does not contain the value.
func (s script) sendV2(ctx context.Context, o *linear.Operation) error {
	request, body := "PUT /v2/keys"+o.Key+"?noMarkers=true", "value="+o.Value
	switch {
	case o.Kind == linear.Get:
		request, body = "GET /v2/keys"+o.Key+"?quorum=true", ""
	case o.Kind == linear.Swap && o.Old == "":
		request += "&prevExist=false"
	case o.Kind == linear.Swap:
		request += "&prevValue=" + o.Old
	}
	r, err := s.call(ctx, request, body)
	if o.Kind == linear.Get && hasStatus(err, http.StatusNotFound) && r.Get("X-Etcd-Index") != "" {
		r.body, err = "{}", nil
	}
	if err != nil {
		return err
	}
	var result v2Response
	must(json.Unmarshal([]byte(r.body), &result))
	if o.Kind == linear.Get {
		o.Seen, o.SeenAt, o.Revision = result.Node.Value, result.Node.ModifiedIndex, atoi(r.Get("X-Etcd-Index"))
	} else {
		o.Revision, o.Done = result.Node.ModifiedIndex, o.Kind == linear.Swap
	}
	return nil
}

// These types are the parts of the JSON gateway's responses that scripts use.
type (
	gatewayHeader struct {
		Revision int64 `json:",string"`
	}
	gatewayPair struct {
		Value    []byte
		Created  int64 `json:"create_revision,string"`
		Modified int64 `json:"mod_revision,string"`
	}
	gatewayRange struct {
		Header gatewayHeader
		Kvs    []gatewayPair
	}
)

func (s script) sendGateway(ctx context.Context, o *linear.Operation) error {
	key := `"key":"` + encode(o.Key) + `"`
	put, condition := fmt.Sprintf(`{%s,"value":%q}`, key, encode(o.Value)), fmt.Sprintf(`"target":"VALUE","value":%q`, encode(o.Old))
	if o.Old == "" {
		condition = `"target":"VERSION","version":0`
	}
	var result struct {
		gatewayRange
		Succeeded bool
		Responses []struct {
			Range gatewayRange `json:"response_range"`
		}
	}
	var err error
	switch o.Kind {
	case linear.Get:
		err = s.callJSON(ctx, "POST /v3/kv/range", "{"+key+"}", &result)
	case linear.Put:
		err = s.callJSON(ctx, "POST /v3/kv/put", put, &result)
	default:
		const txn = `{"compare":[{%s,%s}],"success":[{"request_put":%s}],"failure":[{"request_range":{%[1]s}}]}`
		if err = s.callJSON(ctx, "POST /v3/kv/txn", fmt.Sprintf(txn, key, condition, put), &result); err == nil {
			result.Kvs = result.Responses[0].Range.Kvs
		}
	}
	o.Revision, o.Done = result.Header.Revision, result.Succeeded
	if len(result.Kvs) > 0 {
		o.Seen, o.SeenAt = string(result.Kvs[0].Value), result.Kvs[0].Modified
	}
	return err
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

func (s script) watchV2(ctx context.Context, record *watchRecord) error {
	for next := record.from; ; {
		var e v2Response
		if err := s.callJSON(ctx, fmt.Sprintf("GET /v2/keys%s?wait=true&recursive=true&waitIndex=%d", keysPrefix, next), "", &e); err != nil {
			return err
		}
		s.w.history.addEvent(record, event{e.Node.ModifiedIndex, e.Node.Value})
		next = e.Node.ModifiedIndex + 1
	}
}

func (s script) watchGateway(ctx context.Context, record *watchRecord) error {
	response, err := s.open(ctx, "POST /v3/watch", fmt.Sprintf(`{"create_request":{"key":%q,"range_end":%q,"start_revision":%d}}`,
		encode(keysPrefix), encode(clientv3.GetPrefixRangeEnd(keysPrefix)), record.from))
	if err != nil {
		return err
	}
	defer response.Body.Close()
	for lines := json.NewDecoder(response.Body); ; {
		var line struct {
			Result struct {
				Canceled bool
				Events   []struct{ Kv gatewayPair }
			}
		}
		if err := lines.Decode(&line); err != nil {
			return err
		}
		if line.Result.Canceled {
			return errors.New("the server has canceled it")
		}
		for _, e := range line.Result.Events {
			s.w.history.addEvent(record, event{e.Kv.Modified, string(e.Kv.Value)})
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

func (s script) lockAPI(ctx context.Context) (grant, func(context.Context), error) {
	var held struct {
		ID     string
		Token  int64
		Waited time.Duration `json:"waited_ms"`
	}
	const path = "/api/v1/locks/" + lockName
	sent := time.Now()
	if err := s.callJSON(ctx, fmt.Sprintf("POST %s?ttl=%.0f&wait=20s", path, ttl.Seconds()), "", &held); err != nil {
		return grant{}, func(context.Context) {}, err
	}
	send := func(ctx context.Context, method string) error {
		_, err := s.call(ctx, method+" "+path+"/"+held.ID, "")
		return err
	}
	g := grant{held.Token, sent.Add(held.Waited * time.Millisecond), func(ctx context.Context) error { return send(ctx, "PUT") }}
	return g, func(ctx context.Context) { _ = send(ctx, "DELETE") }, nil // otherwise the lock expires
}

// lockGateway uses etcd's lock service. It gives up when its lease may have expired.
func (s script) lockGateway(ctx context.Context) (grant, func(context.Context), error) {
	g := grant{began: time.Now()}
	ctx, cancel := context.WithTimeout(ctx, ttl)
	defer cancel()
	var lease struct{ ID string }
	if err := s.callJSON(ctx, "POST /v3/lease/grant", fmt.Sprintf(`{"TTL":%.0f}`, ttl.Seconds()), &lease); err != nil {
		return g, func(context.Context) {}, err
	}
	id := fmt.Sprintf(`{"ID":%q}`, lease.ID)
	revoke := func(ctx context.Context) { _, _ = s.call(ctx, "POST /v3/lease/revoke", id) } // otherwise it expires
	g.renew = func(ctx context.Context) error {
		var renewed struct{ Result struct{ TTL string } }
		if err := s.callJSON(ctx, "POST /v3/lease/keepalive", id, &renewed); err != nil || atoi(renewed.Result.TTL) <= 0 {
			return errors.Join(errors.New("the lease was not renewed"), err)
		}
		return nil
	}
	var held struct{ Key string }
	if err := s.callJSON(ctx, "POST /v3/lock/lock", fmt.Sprintf(`{"name":%q,"lease":%q}`, encode(lockName), lease.ID), &held); err != nil {
		return g, revoke, err
	}
	var own gatewayRange
	if err := s.callJSON(ctx, "POST /v3/kv/range", fmt.Sprintf(`{"key":%q}`, held.Key), &own); err != nil || len(own.Kvs) == 0 {
		return g, revoke, errors.Join(errors.New("the lock's key cannot be read"), err)
	}
	g.token = own.Kvs[0].Created
	return g, revoke, nil
}

const queuePath = "/api/v1/queues/" + queueName

// enqueue adds jobs, and repeats a request that fails with the same idempotency key.
func (s script) enqueue(ctx context.Context) {
	w := s.w
	w.repeat(ctx, 2*time.Second, func(*rand.Rand) {
		body, era := w.newName("job"), w.era.Load()
		var job struct{ ID int64 }
		send := func() error {
			ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
			defer cancel()
			return s.callJSON(ctx, "POST "+queuePath+"?attempts=1000", body, &job, "Idempotency-Key", body)
		}
		err := send()
		for err != nil && w.era.Load() == era && pause.For(ctx, time.Second) {
			err = send()
		}
		w.jobs.enqueued(body, job.ID, err == nil, era%2 == 0 && w.era.Load() == era)
	})
}

// work takes jobs. It completes most, releases some, and forgets others.
func (s script) work(ctx context.Context) {
	s.w.repeat(ctx, time.Second, func(random *rand.Rand) {
		job, err := s.call(ctx, fmt.Sprintf("POST %s/take?wait=5s&ttl=%.0f", queuePath, ttl.Seconds()), "")
		if err != nil || job.Get("Kvorum-Receipt") == "" {
			return
		}
		claim := queuePath + "/claims/" + job.Get("Kvorum-Receipt")
		request := pick(random, []string{"DELETE " + claim, "DELETE " + claim, "PUT " + claim, "POST " + claim + "/release?delay=1"})
		s.w.jobs.delivered(job.body, atoi(job.Get("Kvorum-Job")), strings.HasPrefix(request, "DELETE"))
		_, _ = s.call(ctx, request, "") // otherwise the claim expires
	})
}

func encode(text string) string { return base64.StdEncoding.EncodeToString([]byte(text)) }

// atoi returns 0 for a text that is not a number.
func atoi(text string) int64 {
	n, _ := strconv.ParseInt(text, 10, 64)
	return n
}
