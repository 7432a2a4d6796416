package plan

import (
	"bytes"
	"iter"

	"github.com/kvorum/kvorum/internal/protocol/keyspace"
)

// Difference is a key whose versions at two revisions are not the same.
type Difference struct {
	Name     string
	From, To Key
}

// Differences yields differences. It ends after an error.
type Differences = iter.Seq2[Difference, error]

// Restored is the plan for a restore.
type Restored struct {
	Plan
	Later int // keys that are skipped because they were changed again later
}

// Restore plans to undo differences. later lists the keys that have changed since the second revision of undo, and is
// nil if that is the current one. Keys that had a lease at either revision are skipped: a restore would revive an
// expired lock permanently, or delete a live one. Nor does it delete a key with a TTL.
//
// But it does delete the leased keys that were added to a queue. A restored queue reuses the numbers of its later jobs, so
// their delays and claims would hold up other jobs, and their deduplication IDs would reject jobs that no longer exist.
//
// prefix is that of the restored folder. For keys that the user has named one by one, it is InternalPrefix.
func Restore(prefix string, undo, later Differences, ttls TTLs) (*Restored, error) {
	changedLater := map[string]bool{}
	if later != nil {
		for d, err := range later {
			if err != nil {
				return nil, err
			}
			changedLater[d.Name] = true
		}
	}
	p := &Restored{}
	var written tally // keys with a TTL
	var internal tally
	for d, err := range undo {
		expires := d.From.Expires || d.To.Expires
		addedToQueue := !d.From.Exists() && keyspace.InQueues(d.Name)
		switch {
		case err != nil:
			return nil, err
		case IsInternal(d.Name, prefix):
			internal.addIf(true, d.Name)
		case expires && ttls == SkipTTLs:
			p.skip(true)
		case (d.From.Lease != 0 || d.To.Lease != 0) && !addedToQueue:
			p.skip(false)
		case d.From.Exists() && d.To.Exists() && bytes.Equal(d.From.Value, d.To.Value):
		case changedLater[d.Name]:
			p.Later++
		case d.From.Exists():
			written.addIf(expires, d.Name)
			p.Changes = append(p.Changes, put(d.Name, d.From.Value, d.To))
		case expires:
			p.skip(true)
		default:
			p.Changes = append(p.Changes, remove(d.To))
		}
	}
	p.warnAbout(written, losesTTL)
	p.warnAbout(internal, sparesInternal)
	return p, nil
}
