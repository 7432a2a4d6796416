package queue

import (
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/recipe/kv"
)

// A finder looks for the oldest free jobs.
//
// Reading jobs from the start would pass over all that are claimed or delayed, for every take. But the store counts
// a range of keys in logarithmic time, and by Q1 the number of free jobs in a span of IDs is the number of its
// jobs minus those of its claims and delays. So the caller keeps a cursor behind the last job that it has found.
// One read confirms by counts that no job below the cursor is free, and returns the jobs from there on. If that
// fails, because a lease has expired or other hosts are ahead, the finder splits the span and descends into the
// parts whose counts show free jobs. A wrong cursor costs time, but never changes the result.
type finder struct {
	store coord.Store
	keys  keys
	want  int
	local bool // the first read needs no quorum, and may be stale

	found []Job
	free  int64 // number of free jobs in the whole queue, at the first read
}

// span is the IDs from lo up to, but not including, hi.
type span struct{ lo, hi int64 }

const (
	spare   = 16  // extra jobs to read, in case some are taken
	scanMax = 128 // a span with at most this many taken jobs is read instead of split
	fanOut  = 32
)

// ranges returns reads of the jobs, claims and delays in a span. With the limit 0 they only count.
func (f *finder) ranges(s span, limit int64) []kv.Op {
	var ops []kv.Op
	for _, folder := range []string{jobs, claims, delays} {
		ops = append(ops, kv.Range(&pb.RangeRequest{
			Key: []byte(f.keys.of(folder, s.lo)), RangeEnd: []byte(f.keys.of(folder, s.hi)),
			Limit: limit, CountOnly: limit == 0, KeysOnly: folder != jobs,
		}))
	}
	return ops
}

// reading is the responses to ranges.
type reading []*pb.RangeResponse

func (r reading) taken() int64 { return r[1].Count + r[2].Count }

func (r reading) free() int64 { return max(0, r[0].Count-r.taken()) }

// freeJobs returns the jobs that the reading proves to be free.
func (r reading) freeJobs() (free []Job) {
	taken, known := map[int64]bool{}, int64(idEnd)
	for _, held := range r[1:3] {
		for _, pair := range held.Kvs {
			taken[idOf(pair.Key)] = true
		}
		if held.More {
			known = min(known, idOf(held.Kvs[len(held.Kvs)-1].Key))
		}
	}
	for _, pair := range r[0].Kvs {
		if id := idOf(pair.Key); id != 0 && id <= known && !taken[id] {
			free = append(free, jobOf(pair))
		}
	}
	return free
}

func (f *finder) missing() int { return f.want - len(f.found) }

func (f *finder) add(free []Job) { f.found = append(f.found, free[:min(len(free), f.missing())]...) }

// find fills found, and returns the cursor for the next call.
func (f *finder) find(ctx context.Context, cursor int64) (int64, error) {
	below, above := span{0, cursor}, span{cursor, idEnd}
	ops := slices.Concat(f.ranges(below, 0), f.ranges(above, int64(f.want+spare)), []kv.Op{kv.Get(f.keys.last())})
	r, _, err := read(ctx, f.store, f.local, ops...)
	if err != nil {
		return cursor, err
	}
	lower, upper := reading(r[0:3]), reading(r[3:6])
	f.free = lower.free() + upper.free()
	if last := kv.First(r[6]); last != nil {
		above.hi = max(cursor, number(last.Value)+1)
		cursor = min(cursor, number(last.Value)+1) // the queue may have been deleted or restored
	}

	if err := f.search(ctx, below, lower); err != nil {
		return cursor, err
	}
	if free := upper.freeJobs(); int64(len(free)) >= min(int64(f.missing()), upper.free()) {
		f.add(free)
	} else if err := f.search(ctx, above, upper); err != nil {
		return cursor, err
	}
	if len(f.found) > 0 {
		cursor = max(cursor, f.found[len(f.found)-1].ID+1)
	}
	return cursor, nil
}

// search adds the first free jobs of a span whose counts are known.
func (f *finder) search(ctx context.Context, s span, counts reading) error {
	if f.missing() == 0 || counts.free() == 0 {
		return nil
	}
	if counts.taken() <= scanMax || s.hi-s.lo <= scanMax {
		r, _, err := kv.Read(ctx, f.store, f.ranges(s, counts.taken()+int64(f.missing()+spare))...)
		if err == nil {
			f.add(reading(r).freeJobs())
		}
		return err
	}

	var parts []span
	var ops []kv.Op
	for lo, width := s.lo, (s.hi-s.lo)/fanOut+1; lo < s.hi; lo += width {
		part := span{lo, min(lo+width, s.hi)}
		parts, ops = append(parts, part), append(ops, f.ranges(part, 0)...)
	}
	r, _, err := kv.Read(ctx, f.store, ops...)
	for i := 0; err == nil && i < len(parts); i++ {
		err = f.search(ctx, parts[i], r[3*i:3*i+3])
	}
	return err
}

// read is kv.Read. If local is true, it returns the state of one member instead, without a quorum round.
func read(ctx context.Context, s coord.Store, local bool, ranges ...kv.Op) ([]*pb.RangeResponse, int64, error) {
	for _, r := range ranges {
		r.GetRequestRange().Serializable = local
	}
	return kv.Read(ctx, s, ranges...)
}
