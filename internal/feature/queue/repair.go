package queue

import (
	"context"
	"net/http"
	"strings"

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
	return changeDead(ctx, s, name, selection{id: id}, progress, requeue)
}

// Discard is the Repair that deletes dead jobs.
func Discard(ctx context.Context, s kvstore.Store, name string, id int64, progress func(int64)) (int64, error) {
	return changeDead(ctx, s, name, selection{id: id}, progress, deleteBody)
}

// A disposal returns the operation that accompanies the deletion of a dead job's key.
type disposal func(queueplan.Keys, Job) txn.Op

func requeue(k queueplan.Keys, j Job) txn.Op {
	record := queueplan.ParseRecord(j.stored.Value)
	record.Attempts = 0
	return txn.Put(k.Of(queueplan.Jobs, j.ID), record.Encode(), 0)
}

func deleteBody(k queueplan.Keys, j Job) txn.Op { return txn.Delete(k.Of(queueplan.Body, j.ID)) }

// A selection names the dead jobs to change.
type selection struct {
	id int64 // of one job, or All

	// If revision is not 0, the caller has listed the selected jobs at that revision, and count is their number.
	revision, count int64
}

func (sel selection) includes(j Job) bool {
	return (sel.id == All || j.ID == sel.id) && (sel.revision == 0 || j.stored.ModRevision <= sel.revision)
}

// checkUnchanged returns an error unless the selected jobs are those that the caller has listed. If none has died since, jobs can only
// have left, which changes their number. So the check needs no history, which may be compacted.
func (sel selection) checkUnchanged(ctx context.Context, s kvstore.Store, name string) error {
	if sel.revision == 0 {
		return nil
	}
	k := keysOf(name)
	newer := rangeAfter(k, queueplan.Dead, 0)
	if sel.id != All {
		newer = &pb.RangeRequest{Key: []byte(k.Of(queueplan.Dead, sel.id))}
	}
	newer.MinModRevision, newer.Limit, newer.KeysOnly = sel.revision+1, 1, true
	r, err := s.KV.Range(ctx, newer)
	if err != nil {
		return err
	}
	// Count ignores the filter. A revision in the future is from before a restore.
	if len(r.Kvs) > 0 || (sel.id == All && r.Count != sel.count) || sel.revision > r.Header.Revision {
		return kvstore.Errorf(http.StatusConflict, "the dead jobs of the queue %q have changed since they were listed, so nothing was done", name)
	}
	return nil
}

// changeDead deletes the keys of dead jobs, each together with another operation. If the selection has a revision, a job that dies while
// the pages are processed is left unchanged.
func changeDead(ctx context.Context, s kvstore.Store, name string, sel selection, progress func(int64), with disposal) (changed int64, _ error) {
	if err := sel.checkUnchanged(ctx, s, name); err != nil {
		return 0, err
	}
	k := keysOf(name)
	for after := max(0, sel.id-1); ; {
		p, err := readPage(ctx, s, k, queueplan.Dead, after)
		if err != nil {
			return changed, err
		}
		request := &pb.TxnRequest{}
		for _, j := range p.Jobs {
			if key := k.Of(queueplan.Dead, j.ID); sel.includes(j) {
				request.Success = append(request.Success, txn.Nested(txn.If(txn.Modified(key, j.stored.ModRevision), txn.Delete(key), with(k, j))))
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
		if err == nil && sel.id != All && changed == 0 {
			err = kvstore.Errorf(http.StatusNotFound, "the queue %q has no dead job %d", name, sel.id)
		}
		if after = p.Next; err != nil || sel.id != All || after == 0 {
			return changed, err
		}
	}
}

// Cancel deletes a job that is waiting or delayed.
func Cancel(ctx context.Context, s kvstore.Store, name string, id int64) error {
	k := keysOf(name)
	job, claim := k.Of(queueplan.Jobs, id), k.Of(queueplan.Claims, id)
	request := txn.If(txn.Created(claim, 0), txn.Delete(job), txn.Delete(k.Of(queueplan.Body, id)), txn.Delete(k.Of(queueplan.Delays, id)))
	exists := txn.Created(job, 0)
	exists.Result = pb.Compare_GREATER
	request.Compare, request.Failure = append(request.Compare, exists), []txn.Op{txn.Get(claim), txn.Get(k.Of(queueplan.Dead, id))}
	switch r, err := s.KV.Txn(ctx, request); {
	case err != nil || r.Succeeded:
		return err
	case txn.First(r.Responses[0].GetResponseRange()) != nil:
		return kvstore.Errorf(http.StatusConflict, "job %d of the queue %q cannot be canceled, because a worker has taken it", id, name)
	case txn.First(r.Responses[1].GetResponseRange()) != nil:
		return kvstore.Errorf(http.StatusConflict, "job %d of the queue %q is dead: discard it instead", id, name)
	}
	return kvstore.Errorf(http.StatusNotFound, "the queue %q has no job %d", name, id)
}

// deletePageMax is the number of keys that one transaction of Delete removes from each folder. Other writes wait for that transaction.
const deletePageMax = 1000

// Delete deletes a queue page by page, from its oldest job on. It returns the number of deleted jobs, also with an error, and passes the
// number so far to progress, which may be nil.
//
// A page has all keys of its jobs except their deduplication IDs, which follow the last job. The counter is deleted last. So what remains
// after a failure is a valid queue.
func Delete(ctx context.Context, s kvstore.Store, name string, progress func(int64)) (deleted int64, _ error) {
	k := keysOf(name)
	for isFirst := true; ; isFirst = false {
		ops, isLast, err := nextDeletion(ctx, s, k)
		if err != nil {
			return deleted, err
		}
		r, err := s.KV.Txn(ctx, &pb.TxnRequest{Success: ops})
		if err != nil {
			return deleted, err
		}
		if isFirst && isLast && r.Responses[1].GetResponseDeleteRange().Deleted == 0 {
			return 0, kvstore.Errorf(http.StatusNotFound, "there is no queue %q", name)
		}
		deleted += r.Responses[0].GetResponseRange().Count
		if progress != nil {
			progress(deleted)
		}
		if isLast {
			return deleted, nil
		}
	}
}

// nextDeletion returns the operations that delete the first page of a queue, or all of it if that is the last. The first counts those jobs.
func nextDeletion(ctx context.Context, s kvstore.Store, k queueplan.Keys) (ops []txn.Op, isLast bool, _ error) {
	bodies, ids := k.Count(queueplan.Body), k.Count(queueplan.IDs) // each job has a body, whatever its state
	firstKeys := func(r queueplan.Range) txn.Op {
		r.Limit, r.KeysOnly = deletePageMax, true
		return opOf(r)
	}
	read, _, err := txn.Read(ctx, s, firstKeys(bodies), firstKeys(ids))
	if err != nil {
		return nil, false, err
	}
	if !read[0].More && !read[1].More {
		return []txn.Op{opOf(bodies), deleteRange(string(k), clientv3.GetPrefixRangeEnd(string(k)))}, true, nil
	}

	// endOf returns what follows the folder in the first key after a page.
	endOf := func(page *pb.RangeResponse, folder string) string {
		if len(page.Kvs) == 0 {
			return ""
		}
		return strings.TrimPrefix(string(page.Kvs[len(page.Kvs)-1].Key), folder) + "\x00"
	}
	end := endOf(read[0], bodies.Key)
	ops = []txn.Op{opOf(queueplan.Range{Key: bodies.Key, End: bodies.Key + end})}
	if !read[0].More {
		ops = append(ops, deleteRange(ids.Key, ids.Key+endOf(read[1], ids.Key)))
	}
	for _, folder := range []string{queueplan.Body, queueplan.Jobs, queueplan.Claims, queueplan.Delays, queueplan.Dead} {
		ops = append(ops, deleteRange(k.Folder(folder), k.Folder(folder)+end))
	}
	return ops, false, nil
}

func deleteRange(key, end string) txn.Op {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: []byte(key), RangeEnd: []byte(end)}}}
}
