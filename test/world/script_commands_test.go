//go:build process

package world

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/test/internal/model"
)

// commandProtocol is the shop's commands get, put, del, txn and watch.
type commandProtocol struct{ *process }

func (commandProtocol) name() string { return "commands" }

// arguments returns the arguments that are not empty, and the flags whose values are not zero.
func arguments(args []string, flags map[string]any) []string {
	args = slices.DeleteFunc(args, func(arg string) bool { return arg == "" })
	for name, value := range flags {
		if text := fmt.Sprint(value); text != "false" && text != "0" && text != "" {
			args = append(args, "--"+name+"="+text)
		}
	}
	return append(args, "-w", "json")
}

func (c commandProtocol) generate(g *model.Generator, random *rand.Rand) call {
	switch random.IntN(8) {
	case 0:
		q := g.Delete()
		return c.call(q, new(pb.DeleteRangeResponse), arguments([]string{"del", string(q.Key), string(q.RangeEnd)}, map[string]any{
			"prev-kv": q.PrevKv, "range": len(q.RangeEnd) > 0,
		}))
	case 1, 2:
		q := g.Put()
		q.Value = nil
		if !q.IgnoreValue {
			q.Value = g.Value()
		}
		return c.call(q, new(pb.PutResponse), arguments([]string{"put", string(q.Key), string(q.Value)}, map[string]any{
			"prev-kv": q.PrevKv, "ignore-value": q.IgnoreValue, "ignore-lease": q.IgnoreLease, "lease": fmt.Sprintf("%x", q.Lease),
		}))
	case 3, 4:
		return c.swap(g)
	}
	q, consistency := g.Range(), "l"
	q.CountOnly = false
	if q.Serializable {
		consistency = "s"
	}
	return c.call(q, new(pb.RangeResponse), arguments([]string{"get", string(q.Key), string(q.RangeEnd)}, map[string]any{
		"rev": q.Revision, "limit": q.Limit, "keys-only": q.KeysOnly, "consistency": consistency,
		"sort-by": []string{"", "VERSION", "CREATE", "MODIFY", "VALUE"}[q.SortTarget], "order": []string{"", "ASCEND", "DESCEND"}[q.SortOrder],
		"min-mod-rev": q.MinModRevision, "max-mod-rev": q.MaxModRevision, "min-create-rev": q.MinCreateRevision, "max-create-rev": q.MaxCreateRevision,
	}))
}

func (c commandProtocol) call(request, response proto.Message, args []string) call {
	return call{request, func(ctx context.Context) (*model.Result, error) {
		output, err := c.command(ctx, shopUser, "", args...)
		if err == nil {
			must(json.Unmarshal([]byte(output), response))
		}
		return model.ResultOf(response, err), err
	}}
}

// swap returns a transaction that puts a key unless it has changed.
func (c commandProtocol) swap(g *model.Generator) call {
	key, stored := g.Key()
	value := g.Value()
	compare, condition := model.Compare(key, pb.Compare_VALUE, stored, 0), fmt.Sprintf("value(%q) = %q", key, stored.GetValue())
	if len(stored.GetValue()) == 0 {
		compare, condition = model.Compare(key, pb.Compare_VERSION, stored, 0), fmt.Sprintf(`version(%q) = "%d"`, key, stored.GetVersion())
	}
	q := &pb.TxnRequest{
		Compare: []*pb.Compare{compare}, Success: []*pb.RequestOp{model.Op(&pb.PutRequest{Key: key, Value: value})},
	}
	return call{q, func(ctx context.Context) (*model.Result, error) {
		output, err := c.command(ctx, shopUser, fmt.Sprintf("%s\n\nput %q %s\n\n\n", condition, key, value), "txn", "-w", "json")
		if err != nil {
			return model.ResultOf(nil, err), err
		}
		var r struct {
			Header    struct{ Revision int64 }
			Succeeded bool
		}
		must(json.Unmarshal([]byte(output), &r))
		return &model.Result{Revision: r.Header.Revision, Changed: r.Succeeded, Text: fmt.Sprint(r.Succeeded), Render: func(o model.Outcome) string {
			if o.Refusal != nil {
				return o.Refusal.Text
			}
			return fmt.Sprint(o.Response.(*pb.TxnResponse).Succeeded)
		}}, nil
	}}
}

func (commandProtocol) adapt(q *pb.WatchCreateRequest, revision int64) func([]*mvccpb.Event) []*mvccpb.Event {
	q.StartRevision, q.Filters = cmp.Or(q.StartRevision, revision+1), nil
	return nil
}

func (c commandProtocol) watch(ctx context.Context, q *pb.WatchCreateRequest, receive func(*pb.WatchResponse)) error {
	args := arguments([]string{"watch", string(q.Key), string(q.RangeEnd)}, map[string]any{"rev": q.StartRevision, "prev-kv": q.PrevKv})
	output, err := c.command(ctx, shopUser, "", args...)
	for line := range strings.Lines(output) {
		r := new(pb.WatchResponse)
		must(json.Unmarshal([]byte(line), r))
		if len(r.Events) > 0 {
			receive(r)
		}
	}
	return err
}

func (s script) enqueueCommand(ctx context.Context) {
	w := s.w
	w.repeat(ctx, 2*time.Second, func(*rand.Rand) {
		body, era := w.newJob(), w.era.Load()
		output, err := s.command(ctx, shopUser, "", "enqueue", queueName, body, "--attempts=1000", "-w", "json")
		var job struct{ ID int64 }
		if err == nil {
			must(json.Unmarshal([]byte(output), &job))
		}
		w.jobs.enqueued(body, job.ID, err == nil, w.outlasts(era))
	})
}
