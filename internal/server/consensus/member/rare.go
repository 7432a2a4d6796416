package member

import (
	"math"
	"slices"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/kvorum/kvorum/internal/server/memberinfo"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// rareChanges are the last changes that are probably made by people: those of keys without a lease
// and with few versions, in folders where little changes. They are found in the history when a client
// asks for them: an apply does no work for them.
//
// Many changes in one folder must not displace all others. So each folder has a heat, which rises by
// one with each change and halves every coolingTime. Above warmHeat, only the last change of a folder
// is kept. Above hotHeat, further changes are only counted, so that the last one sinks in the list.
type rareChanges struct {
	sync.Mutex
	seen    state.Revision           // the last revision read from the history
	changes []*memberinfo.RareChange // oldest first
	folders map[uint64]*folderHeat
}

type folderHeat struct {
	heat float64
	at   time.Time
	last *memberinfo.RareChange // the folder's latest retained change
}

const (
	rareVersions = 50  // a key with more versions is assumed to be written by a program
	rareMax      = 500 // number of changes retained
	foldersMax   = 4096
	warmHeat     = 5
	hotHeat      = 30
	coolingTime  = 10 * time.Minute

	rareHistory = 50_000 // revisions that are read at most for one request, in less than 0.3 s (BenchmarkRareChanges)
)

// isRare reports whether a change qualifies, without regard to its folder.
func isRare(e *state.Event) bool {
	pair := e.Pair
	if e.Deleted {
		if pair = e.Previous; pair == nil {
			return true // it was not in memory, so it has not changed recently
		}
	}
	version, lease := state.Metadata(pair)
	return lease == 0 && version <= rareVersions
}

func (r *rareChanges) add(e *state.Event, now time.Time) {
	folder := folderOf(e.Key)
	f := r.folders[folder]
	if f == nil {
		if len(r.folders) >= foldersMax || r.folders == nil {
			r.folders = map[uint64]*folderHeat{}
		}
		f = &folderHeat{at: now}
		r.folders[folder] = f
	}
	if passed := now.Sub(f.at); passed > time.Second {
		f.heat *= math.Exp2(-float64(passed) / float64(coolingTime))
		f.at = now
	}
	if f.heat++; f.heat > warmHeat && f.last != nil {
		f.last.More++
		if f.heat <= hotHeat {
			f.last.Key, f.last.Revision = string(e.Key), e.Revision
		}
		return
	}
	f.last = &memberinfo.RareChange{Key: string(e.Key), Revision: e.Revision}
	if r.changes = append(r.changes, f.last); len(r.changes) >= 2*rareMax {
		r.trim()
	}
}

// trim keeps the newest changes.
func (r *rareChanges) trim() {
	slices.SortStableFunc(r.changes, func(a, b *memberinfo.RareChange) int { return int(a.Revision - b.Revision) })
	r.changes = slices.Delete(r.changes, 0, max(0, len(r.changes)-rareMax))
}

// newest returns all changes that are kept, the newest first.
func (r *rareChanges) newest() (list []memberinfo.RareChange) {
	r.trim()
	for _, c := range slices.Backward(r.changes) {
		list = append(list, *c)
	}
	return list
}

// read adds the changes since the last call.
func (r *rareChanges) read(v *state.View) error {
	if v.Revision < r.seen { // the state was replaced
		r.seen, r.changes, r.folders = 0, nil, nil
	}
	all := state.Span{End: []byte{0}}
	var made int64
	var until state.Revision // the timestamp in the variable made is valid up to this revision
	for e, err := range v.History(all, max(r.seen+1, v.Compacted+1, v.Revision-rareHistory, 1), v.Revision) {
		if err != nil {
			return err
		}
		if isRare(&e) {
			if e.Revision > until {
				if made, until, err = v.TimeOf(e.Revision); err != nil {
					return err
				}
			}
			r.add(&e, time.UnixMilli(made))
		}
		r.seen = e.Revision
	}
	return nil
}

// folderOf identifies the folder of a key. Parts of the path that contain a digit are treated
// as numbers or random names, and compare equal.
func folderOf(key []byte) uint64 {
	var buffer [128]byte
	folder := buffer[:0]
	start, digits := 0, false
	for i, c := range key {
		switch {
		case c >= '0' && c <= '9':
			digits = true
		case c == '/':
			if digits {
				folder = append(folder, '/')
			} else {
				folder = append(folder, key[start:i+1]...)
			}
			start, digits = i+1, false
		}
	}
	return xxhash.Sum64(folder)
}

// list returns the changes up to the current view, the newest first. With an error, it returns those that it could read.
func (r *rareChanges) list(view func() *state.View) ([]memberinfo.RareChange, error) {
	r.Lock()
	defer r.Unlock()
	err := r.read(view()) // under the lock, so that views only move forward
	return r.newest(), err
}
