package queue

import (
	"context"
	"net/http"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/recipe/kv"
)

// ListMax is the largest number of queues in a Listing.
const ListMax = 1000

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
func Get(ctx context.Context, s coord.Store, name string) (Info, error) {
	k := keysOf(name)
	r, _, err := kv.Read(ctx, s, k.count(jobs), k.count(claims), k.count(delays), k.count(dead), kv.Get(k.last()))
	if err != nil {
		return Info{}, err
	}
	info := Info{
		Name: name, Waiting: reading(r).free(), Claimed: r[1].Count, Delayed: r[2].Count, Dead: r[3].Count,
		Total: number(kv.First(r[4]).GetValue()),
	}
	if info.Waiting > 0 {
		f := finder{store: s, keys: k, want: 1}
		_, err = f.find(ctx, 0)
		if len(f.found) > 0 {
			info.Oldest = &f.found[0].Enqueued
		}
	}
	return info, err
}

// Listing is the state of all queues.
type Listing struct {
	Queues   []Info `json:"queues"`
	Complete bool   `json:"complete"`          // false if there are more queues
	Warning  string `json:"warning,omitempty"` // set if the queues are going to fill the store
}

// List returns up to limit queues. It requires the permission to read all of them.
func List(ctx context.Context, s coord.Store, limit int) (Listing, error) {
	return listFoundBy(ctx, s, s, limit)
}

// listVisible returns the queues that a caller may read. If that is not all of them, the host finds their names.
func listVisible(ctx context.Context, host, caller coord.Store, limit int) (Listing, error) {
	l, err := List(ctx, caller, limit)
	if !coord.Is(err, rpctypes.ErrPermissionDenied) {
		return l, err
	}
	l, hostErr := listFoundBy(ctx, host, caller, limit)
	if coord.Denied(hostErr) { // a proxy whose own user may not read them either
		return l, err
	}
	return l, hostErr
}

// listFoundBy finds up to limit queues with one identity, and returns those that another one may read.
func listFoundBy(ctx context.Context, searcher, reader coord.Store, limit int) (Listing, error) {
	names, complete, err := findNames(ctx, searcher, limit)
	if err != nil {
		return Listing{}, err
	}
	l, total := Listing{Queues: []Info{}, Complete: complete}, int64(0)
	for _, name := range names {
		info, err := Get(ctx, reader, name)
		if coord.Is(err, rpctypes.ErrPermissionDenied) {
			continue
		}
		if err != nil {
			return Listing{}, err
		}
		l.Queues, total = append(l.Queues, info), total+info.Total
	}
	if len(l.Queues) > 0 {
		l.Warning = warning(ctx, reader, keysOf(l.Queues[0].Name), total)
	}
	return l, nil
}

// findNames returns the names of up to limit queues, and whether those are all.
func findNames(ctx context.Context, s coord.Store, limit int) (names []string, complete bool, _ error) {
	next := kv.Prefix(Prefix)
	next.KeysOnly, next.Limit = true, 1
	for range limit + 1 {
		r, err := s.KV.Range(ctx, next)
		if err != nil || len(r.Kvs) == 0 || len(names) == limit {
			return names, len(r.GetKvs()) == 0, err
		}
		name, _, inFolder := strings.Cut(strings.TrimPrefix(string(r.Kvs[0].Key), Prefix), "/")
		if !inFolder {
			next.Key = append(r.Kvs[0].Key, 0)
			continue
		}
		next.Key = []byte(coord.PrefixEnd(PrefixOf(name)))
		if CheckName(name) == nil {
			names = append(names, name)
		}
	}
	return names, false, nil
}

// PageMax is the largest number of jobs in a Page.
const PageMax = 100

// Page is a part of the dead or claimed jobs.
type Page struct {
	Jobs []Job `json:"jobs"`
	Next int64 `json:"next,omitempty"` // the value of after for the next page; 0 on the last
}

func (k keys) page(ctx context.Context, s coord.Store, folder string, after int64) (Page, error) {
	r, err := s.KV.Range(ctx, &pb.RangeRequest{
		Key: []byte(k.of(folder, after+1)), RangeEnd: []byte(k.of(folder, idEnd)), Limit: PageMax,
	})
	p := Page{Jobs: []Job{}}
	for _, pair := range r.GetKvs() {
		if job := jobOf(pair); job.ID != 0 {
			p.Jobs = append(p.Jobs, job)
			if r.More {
				p.Next = job.ID
			}
		}
	}
	return p, err
}

// DeadPrefix returns the prefix below which a queue has one key for each dead job.
func DeadPrefix(name string) string { return keysOf(name).folder(dead) }

// Dead returns the dead jobs with an ID above after.
func Dead(ctx context.Context, s coord.Store, name string, after int64) (Page, error) {
	return keysOf(name).page(ctx, s, dead, after)
}

// Claimed returns the claimed jobs with an ID above after.
func Claimed(ctx context.Context, s coord.Store, name string, after int64) (Page, error) {
	k := keysOf(name)
	p, err := k.page(ctx, s, claims, after)
	if err != nil || len(p.Jobs) == 0 {
		return p, err
	}
	var gets []kv.Op
	for _, claim := range p.Jobs {
		gets = append(gets, kv.Get(k.of(jobs, claim.ID)))
	}
	read, _, err := kv.Read(ctx, s, gets...)
	p.Jobs = p.Jobs[:0]
	for _, r := range read {
		if pair := kv.First(r); pair != nil {
			p.Jobs = append(p.Jobs, jobOf(pair))
		}
	}
	return p, err
}

// Body returns the bytes of a job that is not acknowledged yet.
func Body(ctx context.Context, s coord.Store, name string, id int64) ([]byte, error) {
	r, _, err := kv.Read(ctx, s, kv.Get(keysOf(name).of(body, id)))
	if err != nil {
		return nil, err
	}
	if kv.First(r[0]) == nil {
		return nil, coord.Errorf(http.StatusNotFound, "the queue %q has no job %d", name, id)
	}
	return kv.First(r[0]).Value, nil
}
