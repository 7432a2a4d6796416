package queue

import (
	"context"
	"net/http"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/queue/queueplan"
)

// Info is the state of a queue.
type Info struct {
	Name    string     `json:"name"`
	Waiting int64      `json:"waiting"`
	Claimed int64      `json:"claimed"`
	Delayed int64      `json:"delayed"`
	Dead    int64      `json:"dead"`
	Total   int64      `json:"total" doc:"Jobs that were ever added."`
	Oldest  *time.Time `json:"oldest" doc:"When the oldest waiting job was added."`
}

// Get returns the state of a queue. One that was never used is empty.
func Get(ctx context.Context, s kvstore.Store, name string) (Info, error) {
	k := keysOf(name)
	f := newFinder(ctx, s, k)
	r, err := f.Read(k.Count(queueplan.Jobs), k.Count(queueplan.Claims), k.Count(queueplan.Delays), k.Count(queueplan.Dead), queueplan.Get(k.Last()))
	if err != nil {
		return Info{}, err
	}
	total, _, _ := r[4].Value() // the read has loaded all values
	info := Info{
		Name: name, Waiting: queueplan.Reading(r).Free(), Claimed: r[1].Count, Delayed: r[2].Count, Dead: r[3].Count,
		Total: queueplan.Number(string(total)),
	}
	if info.Waiting == 0 {
		return info, nil
	}
	free, err := f.Find(1)
	if len(free) > 0 {
		oldest, _ := free[0].Value()
		info.Oldest = new(jobOf(0, oldest).Enqueued)
	}
	return info, err
}

// PageMax is the largest number of jobs in a Page.
const PageMax = 100

// Page is a part of the jobs in one state.
type Page struct {
	Jobs []Job `json:"jobs"`
	Next int64 `json:"next,omitempty"` // the value of after for the next page; 0 on the last

	Revision  int64 `json:"revision,omitempty" doc:"Only for dead jobs: the revision of the list."`
	Remaining int64 `json:"remaining,omitempty" doc:"Only for dead jobs: their number on this page and all later ones."`
}

// rangeAfter returns a request for the keys in a folder whose jobs have an ID above after.
func rangeAfter(k queueplan.Keys, folder string, after int64) *pb.RangeRequest {
	return &pb.RangeRequest{Key: []byte(k.Of(folder, after+1)), RangeEnd: []byte(k.Of(folder, queueplan.IDEnd))}
}

func readPage(ctx context.Context, s kvstore.Store, k queueplan.Keys, folder string, after int64) (Page, error) {
	request := rangeAfter(k, folder, after)
	request.Limit = PageMax
	r, err := s.KV.Range(ctx, request)
	p := Page{Jobs: []Job{}}
	if folder == queueplan.Dead {
		p.Revision, p.Remaining = r.GetHeader().GetRevision(), r.GetCount()
	}
	for _, pair := range r.GetKvs() {
		if id := k.IDOf(folder, string(pair.Key)); id != 0 {
			job := jobOf(id, pair.Value)
			job.stored = pair
			p.Jobs = append(p.Jobs, job)
			if r.More {
				p.Next = job.ID
			}
		}
	}
	return p, err
}

// DeadPrefix returns the prefix below which a queue has one key for each dead job.
func DeadPrefix(name string) string { return keysOf(name).Folder(queueplan.Dead) }

// Dead returns the dead jobs with an ID above after.
func Dead(ctx context.Context, s kvstore.Store, name string, after int64) (Page, error) {
	return readPage(ctx, s, keysOf(name), queueplan.Dead, after)
}

// Claimed returns the claimed jobs with an ID above after.
func Claimed(ctx context.Context, s kvstore.Store, name string, after int64) (Page, error) {
	return readHeld(ctx, s, keysOf(name), queueplan.Claims, after)
}

// Delayed returns the delayed jobs with an ID above after.
func Delayed(ctx context.Context, s kvstore.Store, name string, after int64) (Page, error) {
	return readHeld(ctx, s, keysOf(name), queueplan.Delays, after)
}

// readHeld returns the jobs that a page of claims or delays refers to.
func readHeld(ctx context.Context, s kvstore.Store, k queueplan.Keys, folder string, after int64) (Page, error) {
	p, err := readPage(ctx, s, k, folder, after)
	if err != nil || len(p.Jobs) == 0 {
		return p, err
	}
	var gets []txn.Op
	for _, hold := range p.Jobs {
		gets = append(gets, txn.Get(k.Of(queueplan.Jobs, hold.ID)))
	}
	read, _, err := txn.Read(ctx, s, gets...)
	jobs := []Job{}
	for i, r := range read {
		if pair, hold := txn.First(r), p.Jobs[i]; pair != nil {
			job := jobOf(hold.ID, pair.Value)
			job.Due, _ = time.Parse(time.RFC3339Nano, string(hold.stored.Value)) // only a delay may have that value
			jobs = append(jobs, job)
		}
	}
	return Page{Jobs: jobs, Next: p.Next}, err
}

// Waiting returns the free jobs with an ID above after. It skips any number of claimed and delayed jobs in a few reads.
func Waiting(ctx context.Context, s kvstore.Store, name string, after int64) (Page, error) {
	k := keysOf(name)
	f := newFinder(ctx, s, k)
	read := f.Read
	f.Cursor, f.Read = after+1, func(ranges ...queueplan.Range) ([]queueplan.Result, error) { // hides the earlier jobs
		for i, r := range ranges {
			for _, folder := range []string{queueplan.Jobs, queueplan.Claims, queueplan.Delays} {
				if strings.HasPrefix(r.Key, k.Folder(folder)) {
					ranges[i].Key = min(max(r.Key, k.Of(folder, after+1)), r.End)
				}
			}
		}
		return read(ranges...)
	}
	free, err := f.Find(PageMax)
	p := Page{Jobs: []Job{}}
	for _, pair := range free[:min(len(free), PageMax)] {
		value, _ := pair.Value() // the read has loaded all values
		job := jobOf(k.IDOf(queueplan.Jobs, pair.Key), value)
		if p.Jobs, p.Next = append(p.Jobs, job), job.ID; int64(len(p.Jobs)) >= f.Free {
			p.Next = 0
		}
	}
	return p, err
}

// Body returns the bytes of a job that is not acknowledged yet.
func Body(ctx context.Context, s kvstore.Store, name string, id int64) ([]byte, error) {
	r, _, err := txn.Read(ctx, s, txn.Get(keysOf(name).Of(queueplan.Body, id)))
	if err != nil {
		return nil, err
	}
	if txn.First(r[0]) == nil {
		return nil, kvstore.Errorf(http.StatusNotFound, "the queue %q has no job %d", name, id)
	}
	return txn.First(r[0]).Value, nil
}
