//go:build process

package world

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/url"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/test/internal/model"
)

// v2Protocol is the v2 API, for files in directories without markers.
type v2Protocol struct {
	*httpClient
	access model.Access
}

func (v2Protocol) name() string { return "v2" }

type v2Response struct {
	Action         string
	Node, PrevNode *v2Node
	ErrorCode      int
}

type v2Node struct {
	Key, Value    string
	ModifiedIndex int64
	Dir           bool
	Nodes         []*v2Node
}

// The error codes of the v2 API.
const (
	v2NotFound      = 100
	v2CompareFailed = 101
	v2Exists        = 105
	v2Unauthorized  = 110
)

// files returns the files at and below a node, which may be nil, in the order of their keys.
func (n *v2Node) files() (all []*mvccpb.KeyValue) {
	if n == nil {
		return nil
	} else if !n.Dir {
		return []*mvccpb.KeyValue{{Key: []byte(n.Key), Value: []byte(n.Value), ModRevision: n.ModifiedIndex}}
	}
	for _, child := range n.Nodes {
		all = append(all, child.files()...)
	}
	return slices.SortedFunc(slices.Values(all), func(a, b *mvccpb.KeyValue) int { return bytes.Compare(a.Key, b.Key) })
}

// v2Text returns the fields of pairs that the v2 API has too.
func v2Text(pairs ...*mvccpb.KeyValue) (text string) {
	for _, kv := range pairs {
		if kv != nil {
			text += fmt.Sprintf(" %s=%s@%d", kv.Key, kv.Value, kv.ModRevision)
		}
	}
	return text
}

func directoryOf(key []byte) (prefix, end []byte) {
	prefix = key[:bytes.LastIndexByte(key, '/')+1]
	return prefix, []byte(clientv3.GetPrefixRangeEnd(string(prefix)))
}

func (v v2Protocol) generate(g *model.Generator, random *rand.Rand) call {
	key, stored := g.Key()
	for bytes.HasPrefix(key, []byte(inboxPrefix)) { // a write returns the previous value without the permission to read
		key, stored = g.Key()
	}
	if random.IntN(2) == 0 {
		return v.read(key, random)
	}
	return v.write(key, stored, g.Value(), random)
}

func (v v2Protocol) read(key []byte, random *rand.Rand) call {
	q := &pb.RangeRequest{Key: key, Serializable: random.IntN(4) == 0}
	if random.IntN(3) == 0 {
		q.Key, q.RangeEnd = directoryOf(key)
	}
	line := fmt.Sprintf("GET /v2/keys%s?quorum=%t&recursive=%t", q.Key, !q.Serializable, q.RangeEnd != nil)
	return call{q, v.sender(line, "", v.access.Read, func(o model.Outcome) string {
		return cmp.Or(v2Text(o.Response.(*pb.RangeResponse).Kvs...), fmt.Sprint(v2NotFound))
	})}
}

func (v v2Protocol) write(key []byte, stored *mvccpb.KeyValue, value []byte, random *rand.Rand) call {
	exists := model.Compare(key, pb.Compare_VERSION, nil, 0)
	exists.Result = pb.Compare_GREATER
	q := &pb.TxnRequest{Failure: []*pb.RequestOp{model.Op(&pb.RangeRequest{Key: key})}}
	line, body, mismatch := fmt.Sprintf("PUT /v2/keys%s?noMarkers=true", key), "value="+string(value), v2CompareFailed
	q.Success = append(q.Success, model.Op(&pb.PutRequest{Key: key, Value: value, PrevKv: true}))
	deletes := random.IntN(5) == 0
	if deletes {
		line, body = fmt.Sprintf("DELETE /v2/keys%s?", key), ""
		q.Compare, q.Success[0] = append(q.Compare, exists), model.Op(&pb.DeleteRangeRequest{Key: key, PrevKv: true})
	}
	require := func(parameter string, value any, c *pb.Compare) {
		line, q.Compare = fmt.Sprintf("%s&%s=%s", line, parameter, url.QueryEscape(fmt.Sprint(value))), append(q.Compare, c)
	}
	switch n := random.IntN(6); {
	case n == 0 && len(stored.GetValue()) > 0:
		require("prevValue", string(stored.Value), model.Compare(key, pb.Compare_VALUE, stored, 0))
	case n == 1 && stored != nil:
		require("prevIndex", stored.ModRevision, model.Compare(key, pb.Compare_MOD, stored, 0))
	case n == 2 && !deletes:
		require("prevExist", true, exists)
	case n == 3 && !deletes:
		require("prevExist", false, model.Compare(key, pb.Compare_VERSION, nil, 0))
		mismatch = v2Exists
	}
	return call{q, v.sender(line, body, v.access.Write, func(o model.Outcome) string {
		txn := o.Response.(*pb.TxnResponse)
		switch r := txn.Responses[0]; {
		case txn.Succeeded:
			return v2Text(o.Events[0].Kv, r.GetResponsePut().GetPrevKv()) + v2Text(r.GetResponseDeleteRange().GetPrevKvs()...)
		case r.GetResponseRange().Count == 0:
			return fmt.Sprint(v2NotFound)
		}
		return fmt.Sprint(mismatch)
	})}
}

// sender returns the function that sends a request. The text of a result is its error code, or its files.
func (v v2Protocol) sender(line, body string, permitted []string, render func(model.Outcome) string) func(context.Context) (*model.Result, error) {
	return func(ctx context.Context) (*model.Result, error) {
		r, err := v.call(ctx, line, body)
		var response v2Response
		if json.Unmarshal([]byte(r.body), &response) != nil {
			return nil, cmp.Or(err, fmt.Errorf("the body is %q", r.body))
		}
		result := &model.Result{Revision: atoi(r.Get("X-Etcd-Index")), Text: fmt.Sprint(response.ErrorCode), Render: func(o model.Outcome) string {
			if o.Refusal != nil {
				return fmt.Sprint(v2Unauthorized)
			}
			return render(o)
		}}
		_, path, _ := strings.Cut(line, "/v2/keys")
		isPermitted := v.access.Root || slices.ContainsFunc(permitted, func(prefix string) bool { return strings.HasPrefix(path, prefix) })
		switch code := response.ErrorCode; {
		case err == nil:
			result.Text, result.Changed = v2Text(response.Node.files()...)+v2Text(response.PrevNode.files()...), response.Action != "get"
		case code == v2Unauthorized && !isPermitted: // a failed login has the same code
			result.Revision = 0
		case code != v2NotFound && code != v2CompareFailed && code != v2Exists:
			return nil, err
		}
		return result, err
	}
}

// adapt selects a directory. A wait returns only the first change of a revision.
func (v2Protocol) adapt(q *pb.WatchCreateRequest, revision int64) func([]*mvccpb.Event) []*mvccpb.Event {
	q.Key, q.RangeEnd = directoryOf(q.Key)
	q.StartRevision, q.PrevKv, q.Filters = cmp.Or(q.StartRevision, revision+1), true, nil
	reduce := func(kv *mvccpb.KeyValue) *mvccpb.KeyValue {
		if kv == nil {
			return nil
		}
		return &mvccpb.KeyValue{Key: kv.Key, Value: kv.Value, ModRevision: kv.ModRevision}
	}
	return func(all []*mvccpb.Event) []*mvccpb.Event {
		return []*mvccpb.Event{{Type: all[0].Type, Kv: reduce(all[0].Kv), PrevKv: reduce(all[0].PrevKv)}}
	}
}

func (v v2Protocol) watch(ctx context.Context, q *pb.WatchCreateRequest, receive func(*pb.WatchResponse)) error {
	for next := q.StartRevision; ; {
		var r v2Response
		if err := v.callJSON(ctx, fmt.Sprintf("GET /v2/keys%s?wait=true&recursive=true&waitIndex=%d", q.Key, next), "", &r); err != nil {
			return err
		}
		e := &mvccpb.Event{Kv: r.Node.files()[0]}
		if r.Action == "delete" || r.Action == "compareAndDelete" {
			e.Type = mvccpb.Event_DELETE
		}
		if r.PrevNode != nil {
			e.PrevKv = r.PrevNode.files()[0]
		}
		receive(&pb.WatchResponse{Header: &pb.ResponseHeader{Revision: e.Kv.ModRevision}, Events: []*mvccpb.Event{e}})
		next = e.Kv.ModRevision + 1
	}
}
