package state

import (
	"cmp"
	"iter"
	"slices"
	"sort"
	"strings"

	"github.com/kvorum/kvorum/internal/format/queuelease"
	"github.com/kvorum/kvorum/state/internal/mvcc"
)

// Usage is what the keys with some prefix occupy on this member.
type Usage = mvcc.Usage

// PrefixUsage is the usage of one prefix.
type PrefixUsage struct {
	Prefix string
	Usage
}

// QuotaUsage returns the usage of a prefix that has a quota. The first call for a prefix takes time for each of its
// versions, later ones almost none.
func (v *View) QuotaUsage(prefix string) Usage {
	if i := v.quotas.index(prefix); i >= 0 {
		return v.metered(v.quotas.meters[i])
	}
	return Usage{}
}

func (v *View) metered(m *mvcc.Meter) Usage {
	if !m.Ready() {
		v.machine.sweeping.Lock()
		v.core.keys.Start(m)
		v.machine.sweeping.Unlock()
	}
	return v.keys.Metered(m)
}

const (
	topLevelMax      = 1000 // prefixes that TopLevelUsage distinguishes
	topLevelBytesMax = 256  // of one of them
)

// TopLevel returns the top-level prefix of a key, such as /shop/ or shop/. It is empty if the key has none.
func TopLevel[S string | []byte](key S) S {
	for i := 1; i < min(len(key), topLevelBytesMax); i++ {
		if key[i] == '/' {
			return key[:i+1]
		}
	}
	return key[:0]
}

// UsagePrefix returns the prefix under which requests for a key are counted: its top-level prefix, or a longer one
// that has a quota.
func (v *View) UsagePrefix(key []byte) []byte {
	top, quotas := TopLevel(key), v.Quotas()
	if i := sort.Search(len(quotas), func(i int) bool { return quotas[i].Prefix > string(key) }); i > 0 {
		if q := quotas[i-1].Prefix; len(top) < len(q) && len(q) <= len(key) && string(key[:len(q)]) == q {
			return key[:len(q)]
		}
	}
	return top
}

// TopLevelUsage returns the usage of each top-level prefix, in order. Keys without one, and those beyond the 1,000
// largest prefixes, are summed in a last entry with the empty prefix.
//
// It counts the newest state. That takes time for each stored version, but reads only memory and delays no write.
// It calls pause after every few thousand keys, and returns its error.
func (v *View) TopLevelUsage(pause func() error) (all []PrefixUsage, err error) {
	var rest PrefixUsage
	keepLargest := func() {
		slices.SortStableFunc(all, func(a, b PrefixUsage) int { return cmp.Compare(b.Bytes, a.Bytes) })
		for ; len(all) > topLevelMax; all = all[:len(all)-1] {
			rest.add(all[len(all)-1].Usage)
		}
	}
	visited := 0
	v.core.keys.Sizes(func(key string, u Usage) bool {
		if prefix := TopLevel(key); prefix == "" {
			rest.add(u)
		} else if n := len(all); n > 0 && all[n-1].Prefix == prefix {
			all[n-1].add(u)
		} else {
			if n == 2*topLevelMax {
				keepLargest()
			}
			all = append(all, PrefixUsage{strings.Clone(prefix), u})
		}
		if visited++; visited%4096 == 0 {
			err = pause()
		}
		return err == nil
	})
	keepLargest()
	slices.SortFunc(all, func(a, b PrefixUsage) int { return strings.Compare(a.Prefix, b.Prefix) })
	if rest.Bytes > 0 {
		all = append(all, rest)
	}
	return all, err
}

func (p *PrefixUsage) add(u Usage) {
	p.Keys, p.Bytes, p.HistoryBytes = p.Keys+u.Keys, p.Bytes+u.Bytes, p.HistoryBytes+u.HistoryBytes
}

// LeasesOf returns how many leases count towards a user's quota: those that it has granted, except for those of its
// queues.
func (v *View) LeasesOf(user string) int {
	if len(v.queuesOf(user)) == 0 {
		return v.leases.OwnedBy(user)
	}
	return v.leases.OwnedIn(user, queuelease.Other)
}

// LeasesByUser yields the users that have leases, sorted by name, and how many each has. Leases that were granted
// without authentication, before format 9 or in another cluster belong to no user.
func (v *View) LeasesByUser() iter.Seq2[string, int] { return v.leases.Owners() }
