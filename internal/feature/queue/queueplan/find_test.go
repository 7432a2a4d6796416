package queueplan

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
)

const queue Keys = "q/"

// sortedKeys is a queue whose values are all the same counter.
type sortedKeys struct {
	keys []string
	last int64
	work int // ranges and pairs that were read
}

func (s *sortedKeys) read(ranges ...Range) (results []Result, _ error) {
	for _, r := range ranges {
		lo, _ := slices.BinarySearch(s.keys, r.Key)
		hi, _ := slices.BinarySearch(s.keys, max(r.End, r.Key+"\x00"))
		if r.Key == r.End {
			hi = lo
		}
		result := Result{Count: int64(hi - lo)}
		for _, key := range s.keys[lo:min(hi, lo+int(r.Limit))] {
			result.Pairs = append(result.Pairs, Pair{Key: key, Modified: 1, Source: s})
		}
		s.work += 1 + len(result.Pairs)
		results = append(results, result)
	}
	return results, nil
}

func (s *sortedKeys) ValueOf(string) ([]byte, error) { return strconv.AppendInt(nil, s.last, 10), nil }

// fill returns a queue in which all jobs but the free ones are claimed or delayed.
func fill(total int64, isFree func(id int64) bool) (_ *sortedKeys, free []string) {
	s := &sortedKeys{keys: []string{queue.Last()}, last: total}
	for id := int64(1); id <= total; id++ {
		s.keys = append(s.keys, queue.Of(Jobs, id))
		if isFree(id) {
			free = append(free, queue.Of(Jobs, id))
		} else {
			s.keys = append(s.keys, queue.Of([]string{Claims, Delays}[id%2], id))
		}
	}
	slices.Sort(s.keys)
	return s, free
}

func TestFinder_FindsTheOldestFreeJobsFromAnyCursor(t *testing.T) {
	const total = 1500
	for seed, freeOneIn := range []int{2, 40, 400} {
		random := rand.New(rand.NewPCG(uint64(seed), 0))
		s, free := fill(total, func(int64) bool { return random.IntN(freeOneIn) == 0 })
		for _, cursor := range []int64{0, 1, random.Int64N(total), total + 1, 10 * total} {
			for _, fanOut := range []int64{4, 32} {
				f, want := Finder{Read: s.read, Keys: queue, FanOut: fanOut, Cursor: cursor}, 1+random.IntN(ClaimantsMax)
				found, _ := f.Find(want)
				isOldest := slices.EqualFunc(found, free[:len(found)], func(p Pair, key string) bool { return p.Key == key })
				if !isOldest || len(found) < min(want, len(free)) {
					t.Errorf("seed %d, cursor %d: found %v, want %d of %q", seed, cursor, found, want, free)
				}
				if f.Free != int64(len(free)) || f.Cursor > total+1 {
					t.Errorf("seed %d, cursor %d: counted %d of %d, next cursor %d", seed, cursor, f.Free, len(free), f.Cursor)
				}
			}
		}
	}
}

func TestFinder_WorkIsBounded(t *testing.T) {
	const total = 100_000
	behindTaken, _ := fill(total, func(id int64) bool { return id == total })
	notes := &sortedKeys{last: total} // their counts promise free jobs everywhere
	for id := range int64(total) {
		notes.keys = append(notes.keys, queue.Of(Jobs, id)+"-note", queue.Of(Jobs, id)+"-other", queue.Of(Claims, id))
	}
	slices.Sort(notes.keys)

	for _, row := range []struct {
		store       *sortedKeys
		found, work int
	}{{behindTaken, 1, 400}, {notes, 0, 20_000}} {
		f := Finder{Read: row.store.read, Keys: queue, FanOut: 4}
		if found, _ := f.Find(1); len(found) != row.found || row.store.work > row.work {
			t.Errorf("found %d jobs, and read %d ranges and pairs; want %d and at most %d", len(found), row.store.work, row.found, row.work)
		}
	}
}

// A read returns only the first claims. Those of jobs that were deleted by hand can displace the ones that matter.
func TestFinder_PassesOverClaimsThatItHasNotRead(t *testing.T) {
	s := &sortedKeys{keys: []string{queue.Last()}, last: 100}
	for id := int64(1); id <= s.last; id++ {
		if id > 20 {
			s.keys = append(s.keys, queue.Of(Jobs, id))
		}
		if id <= 30 {
			s.keys = append(s.keys, queue.Of(Claims, id))
		}
	}
	slices.Sort(s.keys)
	f := Finder{Read: s.read, Keys: queue, FanOut: 4}
	if found, _ := f.Find(1); len(found) == 0 || found[0].Key != queue.Of(Jobs, 31) {
		t.Errorf("found %v, want job 31", found)
	}
}
