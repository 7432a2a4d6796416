package queue

import (
	"context"
	"net/http"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/recipe/kv"
	"github.com/kvorum/kvorum/internal/rules/queueplan"
)

// All as the ID for Retry and Discard means every dead job.
const All = 0

// A Repair changes one dead job or all of them, page by page. It returns their number, also with an error, and passes the number so
// far to progress, which may be nil.
type Repair func(ctx context.Context, s coord.Store, name string, id int64, progress func(int64)) (int64, error)

// Retry is the Repair that returns dead jobs to their original positions, and resets their attempts.
func Retry(ctx context.Context, s coord.Store, name string, id int64, progress func(int64)) (int64, error) {
	k := keysOf(name)
	return changeDead(ctx, s, name, id, progress, func(j Job) kv.Op {
		record := queueplan.ParseRecord(j.stored.Value)
		record.Attempts = 0
		return kv.Put(k.Of(queueplan.Jobs, j.ID), record.Encode(), 0)
	})
}

// Discard is the Repair that deletes dead jobs.
func Discard(ctx context.Context, s coord.Store, name string, id int64, progress func(int64)) (int64, error) {
	return changeDead(ctx, s, name, id, progress, func(j Job) kv.Op { return kv.Delete(keysOf(name).Of(queueplan.Body, j.ID)) })
}

// changeDead deletes the keys of dead jobs, each together with another operation.
func changeDead(
	ctx context.Context, s coord.Store, name string, id int64, progress func(int64), with func(Job) kv.Op,
) (changed int64, _ error) {
	k := keysOf(name)
	for after := max(0, id-1); ; {
		p, err := readPage(ctx, s, k, queueplan.Dead, after)
		if err != nil {
			return changed, err
		}
		txn := &pb.TxnRequest{}
		for _, j := range p.Jobs {
			if key := k.Of(queueplan.Dead, j.ID); id == All || j.ID == id {
				txn.Success = append(txn.Success, kv.Nested(kv.If(kv.Modified(key, j.stored.ModRevision), kv.Delete(key), with(j))))
			}
		}
		written, err := s.KV.Txn(ctx, txn)
		for _, r := range written.GetResponses() {
			if r.GetResponseTxn().Succeeded {
				changed++
			}
		}
		if progress != nil {
			progress(changed)
		}
		if err == nil && id != All && changed == 0 {
			err = coord.Errorf(http.StatusNotFound, "the queue %q has no dead job %d", name, id)
		}
		if after = p.Next; err != nil || id != All || after == 0 {
			return changed, err
		}
	}
}

// Delete deletes a queue, and returns the number of jobs that it had.
func Delete(ctx context.Context, s coord.Store, name string) (int64, error) {
	k := keysOf(name)
	all := &pb.DeleteRangeRequest{Key: []byte(k), RangeEnd: []byte(coord.PrefixEnd(string(k)))}
	r, err := s.KV.Txn(ctx, &pb.TxnRequest{
		Success: []kv.Op{opOf(k.Count(queueplan.Body)), {Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: all}}},
	})
	if err != nil {
		return 0, err
	}
	if r.Responses[1].GetResponseDeleteRange().Deleted == 0 {
		return 0, coord.Errorf(http.StatusNotFound, "there is no queue %q", name)
	}
	return r.Responses[0].GetResponseRange().Count, nil
}
