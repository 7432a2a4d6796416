package queueplan

import "slices"

// A Finder looks for the oldest free jobs.
//
// Reading jobs from the start would pass over all that are claimed or delayed, for every take. But the store counts a range of keys
// in logarithmic time, and by Q1 the number of free jobs in a span of IDs is the number of its jobs minus its claims and delays. So the
// finder splits the IDs into spans, and descends only into those whose counts show free jobs.
//
// Each step down is a round trip for a host. So a host keeps a cursor behind the last job that it has claimed. One read confirms by
// counts that no job below the cursor is free, and returns the jobs from there on. A wrong cursor only costs time.
type Finder struct {
	Read   Reader
	Keys   Keys
	FanOut int64 // the number of parts into which a span is split
	Cursor int64

	Free int64 // set by Find: the number of free jobs in the whole queue, at the first read

	want, reads int
	found       []Pair
}

// span is the IDs from lo up to, but not including, hi.
type span struct{ lo, hi int64 }

const (
	spare   = 16  // extra jobs to read, in case some are taken
	scanMax = 128 // a span with at most this many taken jobs is read instead of split

	// readsMax bounds the work of a search. It suffices to reach the oldest free job, unless keys that were written by hand
	// falsify the counts.
	readsMax = 64
)

// Find returns the oldest free jobs in order. It stops once it has want of them, and may return more.
func (f *Finder) Find(want int) ([]Pair, error) {
	f.want, f.reads, f.found = want, 0, nil
	below, above := span{0, f.Cursor}, span{f.Cursor, IDEnd}
	ranges := f.appendRanges(f.appendRanges(make([]Range, 0, 7), below, 0), above, int64(want+spare))
	r, err := f.Read(append(ranges, Get(f.Keys.Last()))...)
	if err != nil {
		return nil, err
	}
	counter, exists, err := r[6].Value()
	if err != nil {
		return nil, err
	}
	if exists != 0 {
		above.hi = max(f.Cursor, Number(string(counter))+1)
		f.Cursor = min(f.Cursor, Number(string(counter))+1) // the queue may have been deleted or restored
	}
	lower, upper := Reading(r[0:3]), Reading(r[3:6])
	f.Free = lower.Free() + upper.Free()

	if err := f.search(below, lower); err != nil || f.missing() <= 0 {
		return f.found, err
	}
	if free := f.freeJobs(upper); int64(len(free)) >= min(int64(f.missing()), upper.Free()) {
		return append(f.found, free...), nil
	}
	err = f.search(above, upper)
	return f.found, err
}

func (f *Finder) missing() int { return f.want - len(f.found) }

// search adds the first free jobs of a span whose counts are known.
func (f *Finder) search(s span, counts Reading) error {
	if f.missing() <= 0 || counts.Free() == 0 || f.reads == readsMax {
		return nil
	}
	f.reads++
	if counts.taken() <= scanMax || s.hi-s.lo <= scanMax {
		r, err := f.Read(f.appendRanges(make([]Range, 0, 3), s, min(counts.taken(), scanMax)+int64(f.missing()+spare))...)
		if err == nil {
			f.found = append(f.found, f.freeJobs(r)...)
		}
		return err
	}

	var parts []span
	var ranges []Range
	for lo, width := s.lo, (s.hi-s.lo)/f.FanOut+1; lo < s.hi; lo += width {
		part := span{lo, min(lo+width, s.hi)}
		parts, ranges = append(parts, part), f.appendRanges(ranges, part, 0)
	}
	r, err := f.Read(ranges...)
	for i := 0; err == nil && i < len(parts); i++ {
		err = f.search(parts[i], r[3*i:3*i+3])
	}
	return err
}

// appendRanges appends reads of the jobs, claims and delays in a span. With the limit 0 they only count.
func (f *Finder) appendRanges(ranges []Range, s span, limit int64) []Range {
	for _, folder := range [...]string{Jobs, Claims, Delays} {
		ranges = append(ranges, Range{Key: f.Keys.Of(folder, s.lo), End: f.Keys.Of(folder, s.hi), Limit: limit, KeysOnly: folder != Jobs})
	}
	return ranges
}

// freeJobs returns the jobs that a reading proves to be free. It overwrites the pairs of the reading.
func (f *Finder) freeJobs(r Reading) []Pair {
	taken, known := make([]int64, 0, 64), int64(IDEnd)
	for i, folder := range [...]string{Claims, Delays} {
		held, last := r[1+i], int64(0)
		for _, pair := range held.Pairs {
			last = f.Keys.IDOf(folder, pair.Key)
			taken = append(taken, last)
		}
		if int64(len(held.Pairs)) < held.Count {
			known = min(known, last)
		}
	}
	slices.Sort(taken)
	return slices.DeleteFunc(r[0].Pairs, func(job Pair) bool {
		id := f.Keys.IDOf(Jobs, job.Key)
		_, isTaken := slices.BinarySearch(taken, id)
		return id == 0 || id > known || isTaken
	})
}

// Reading is the results for the jobs, claims and delays in a span.
type Reading []Result

func (r Reading) taken() int64 { return r[1].Count + r[2].Count }

// Free returns the number of free jobs (Q1).
func (r Reading) Free() int64 { return max(0, r[0].Count-r.taken()) }
