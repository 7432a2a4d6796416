//go:build process

package world

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/test/internal/model"
)

// gatewayProtocol is the JSON gateway.
type gatewayProtocol struct{ *httpClient }

func (gatewayProtocol) name() string { return "gateway" }

// gatewayRoute returns the path of a request below /v3/, and an empty response.
func gatewayRoute(request proto.Message) (string, proto.Message) {
	switch request.(type) {
	case *pb.RangeRequest:
		return "kv/range", new(pb.RangeResponse)
	case *pb.PutRequest:
		return "kv/put", new(pb.PutResponse)
	case *pb.DeleteRangeRequest:
		return "kv/deleterange", new(pb.DeleteRangeResponse)
	case *pb.TxnRequest:
		return "kv/txn", new(pb.TxnResponse)
	case *pb.CompactionRequest:
		return "kv/compaction", new(pb.CompactionResponse)
	case *pb.LeaseGrantRequest:
		return "lease/grant", new(pb.LeaseGrantResponse)
	case *pb.LeaseRevokeRequest:
		return "lease/revoke", new(pb.LeaseRevokeResponse)
	case *pb.LeaseTimeToLiveRequest:
		return "lease/timetolive", new(pb.LeaseTimeToLiveResponse)
	}
	return "lease/keepalive", new(pb.LeaseKeepAliveResponse)
}

func toJSON(m proto.Message) string {
	text, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(m)
	must(err)
	return string(text)
}

// decodeLine reads the next response of a stream.
func decodeLine(lines *json.Decoder, response proto.Message) error {
	var line struct{ Result, Error json.RawMessage }
	if err := lines.Decode(&line); err != nil {
		return err
	}
	if line.Result == nil {
		return errors.New(string(line.Error))
	}
	must(protojson.Unmarshal(line.Result, response))
	return nil
}

func (g gatewayProtocol) generate(generator *model.Generator, _ *rand.Rand) call {
	request := generator.Request()
	return call{request, func(ctx context.Context) (*model.Result, error) {
		path, response := gatewayRoute(request)
		r, err := g.call(ctx, "POST /v3/"+path, toJSON(request))
		if _, isStream := request.(*pb.LeaseKeepAliveRequest); err == nil && isStream {
			err = decodeLine(json.NewDecoder(strings.NewReader(r.body)), response)
		} else if err == nil {
			must(protojson.Unmarshal([]byte(r.body), response))
		}
		return model.ResultOf(response, err), err
	}}
}

func (gatewayProtocol) adapt(*pb.WatchCreateRequest, int64) func([]*mvccpb.Event) []*mvccpb.Event {
	return nil
}

func (g gatewayProtocol) watch(ctx context.Context, q *pb.WatchCreateRequest, receive func(*pb.WatchResponse)) error {
	response, err := g.open(ctx, "POST /v3/watch", `{"create_request":`+toJSON(q)+"}")
	if err != nil {
		return err
	}
	defer response.Body.Close()
	for lines := json.NewDecoder(response.Body); ; {
		r := new(pb.WatchResponse)
		if err := decodeLine(lines, r); err != nil {
			return err
		}
		receive(r)
		if r.Canceled {
			return errors.New("the server has canceled it")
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
	var own struct {
		Kvs []struct {
			Created int64 `json:"create_revision,string"`
		}
	}
	if err := s.callJSON(ctx, "POST /v3/kv/range", fmt.Sprintf(`{"key":%q}`, held.Key), &own); err != nil || len(own.Kvs) == 0 {
		return g, revoke, errors.Join(errors.New("the lock's key cannot be read"), err)
	}
	g.token = own.Kvs[0].Created
	return g, revoke, nil
}
