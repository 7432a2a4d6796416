package queue

import (
	"context"
	"net/http"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/queue/queueplan"
)

// All as the ID for Retry and Discard means every dead job.
const All = 0

// A Repair changes one dead job or all of them, page by page. It returns their number, also with an error, and passes the number so
// far to progress, which may be nil.
type Repair func(ctx context.Context, s kvstore.Store, name string, id int64, progress func(int64)) (int64, error)

// Retry is the Repair that returns dead jobs to their original positions, and resets their attempts.
func Retry(ctx context.Context, s kvstore.Store, name string, id int64, progress func(int64)) (int64, error) {
	k := keysOf(name)
	return changeDead(ctx, s, name, id, progress, func(j Job) txn.Op {
		record := queueplan.ParseRecord(j.stored.Value)
		record.Attempts = 0
		return txn.Put(k.Of(queueplan.Jobs, j.ID), record.Encode(), 0)
	})
}

// Discard is the Repair that deletes dead jobs.
func Discard(ctx context.Context, s kvstore.Store, name string, id int64, progress func(int64)) (int64, error) {
	return changeDead(ctx, s, name, id, progress, func(j Job) txn.Op { return txn.Delete(keysOf(name).Of(queueplan.Body, j.ID)) })
}

// changeDead deletes the keys of dead jobs, each together with another operation.
func changeDead(
	ctx context.Context, s kvstore.Store, name string, id int64, progress func(int64), with func(Job) txn.Op,
) (changed int64, _ error) {
	k := keysOf(name)
	for after := max(0, id-1); ; {
		p, err := readPage(ctx, s, k, queueplan.Dead, after)
		if err != nil {
			return changed, err
		}
		request := &pb.TxnRequest{}
		for _, j := range p.Jobs {
			if key := k.Of(queueplan.Dead, j.ID); id == All || j.ID == id {
				request.Success = append(request.Success, txn.Nested(txn.If(txn.Modified(key, j.stored.ModRevision), txn.Delete(key), with(j))))
			}
		}
		written, err := s.KV.Txn(ctx, request)
		for _, r := range written.GetResponses() {
			if r.GetResponseTxn().Succeeded {
				changed++
			}
		}
		if progress != nil {
			progress(changed)
		}
		if err == nil && id != All && changed == 0 {
			err = kvstore.Errorf(http.StatusNotFound, "the queue %q has no dead job %d", name, id)
		}
		if after = p.Next; err != nil || id != All || after == 0 {
			return changed, err
		}
	}
}

// Delete deletes a queue, and returns the number of jobs that it had.
func Delete(ctx context.Context, s kvstore.Store, name string) (int64, error) {
	k := keysOf(name)
	all := &pb.DeleteRangeRequest{Key: []byte(k), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(string(k)))}
	r, err := s.KV.Txn(ctx, &pb.TxnRequest{
		Success: []txn.Op{opOf(k.Count(queueplan.Body)), {Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: all}}},
	})
	if err != nil {
		return 0, err
	}
	if r.Responses[1].GetResponseDeleteRange().Deleted == 0 {
		return 0, kvstore.Errorf(http.StatusNotFound, "there is no queue %q", name)
	}
	return r.Responses[0].GetResponseRange().Count, nil
}
