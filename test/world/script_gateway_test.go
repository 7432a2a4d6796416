package world

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/test/linear"
)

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
