package state

import (
	"cmp"
	"iter"
	"slices"
	"sort"
	"strings"

	"github.com/kvorum/kvorum/internal/protocol/keyspace"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/mvcc"
)

// Usage is what the keys with some prefix occupy on this member.
type Usage = mvcc.Usage

// PrefixUsage is the usage of one prefix.
type PrefixUsage struct {
	Prefix string
	Usage
}

// StoredUsage returns the usage of a prefix that has a quota. The first call for a prefix takes time for each of its
// versions, later ones almost none.
func (v *View) StoredUsage(prefix string) Usage {
	if i := v.quotas.index(prefix); i >= 0 {
		return v.metered(v.quotas.meters[i])
	}
	return Usage{}
}

// QuotaUsage is StoredUsage without the old history, which does not count towards the quota.
func (v *View) QuotaUsage(prefix string) Usage {
	if i := v.quotas.index(prefix); i >= 0 {
		return v.charged(i, v.quotas.limits[i].Bytes/2)
	}
	return Usage{}
}

// charged returns the usage of a quota without old history. Measuring that takes time for each key, so an earlier result is used
// while the usage stays within some bytes with it.
func (v *View) charged(quota int, enough int64) Usage {
	m, upto := v.quotas.meters[quota], v.OldHistory()
	u := v.metered(m)
	if upto == 0 {
		return u
	}
	if old := m.OldBytes(); v.quotas.limits[quota].Bytes > 0 && u.HistoryBytes > old && u.Bytes-old > enough {
		v.machine.sweeping.Lock()
		v.core.keys.MeasureOld(m, upto)
		u = v.keys.Metered(m)
		v.machine.sweeping.Unlock()
	}
	old := min(m.OldBytes(), u.HistoryBytes)
	u.Bytes, u.HistoryBytes = u.Bytes-old, u.HistoryBytes-old
	return u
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
	topLevelMax      = 1000 // maximum number of prefixes that TopLevelUsage distinguishes
	topLevelBytesMax = 256  // maximum length of a top-level prefix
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

// UsagePrefix returns the prefix under which requests for a key are counted: a prefix with a quota, if it is longer
// than the top-level prefix; otherwise that of the key's queue or service; otherwise the top-level prefix.
func (v *View) UsagePrefix(key []byte) []byte {
	if prefix := nestedQuotaPrefix(v, key); len(prefix) > 0 {
		return prefix
	}
	if prefix := keyspace.SubjectPrefix(key); len(prefix) > 0 {
		return prefix
	}
	return TopLevel(key)
}

// nestedQuotaPrefix returns the prefix of the quota that covers a key, if it is longer than the top-level prefix.
func nestedQuotaPrefix[S string | []byte](v *View, key S) S {
	quotas := v.Quotas()
	if i := sort.Search(len(quotas), func(i int) bool { return quotas[i].Prefix > string(key) }); i > 0 {
		if q := quotas[i-1].Prefix; len(TopLevel(key)) < len(q) && len(q) <= len(key) && string(key[:len(q)]) == q {
			return key[:len(q)]
		}
	}
	return key[:0]
}

// TopLevelUsage returns the usage of each top-level prefix, in order. Keys without one, and those beyond the 1,000
// largest prefixes, are summed in a last entry with the empty prefix.
//
// It counts the newest state. That takes time for each stored version, but reads only memory and delays no write.
// It calls pause after every few thousand keys, and returns its error.
func (v *View) TopLevelUsage(pause func() error) (all []PrefixUsage, err error) {
	all, rest, err := v.usageBy("", TopLevel[string], pause)
	if rest.Bytes > 0 {
		all = append(all, rest)
	}
	return all, err
}

// SubjectUsage is TopLevelUsage for the prefixes that UsagePrefix returns for queues and services without a quota. It
// has no entry for the rest.
func (v *View) SubjectUsage(pause func() error) (all []PrefixUsage, err error) {
	prefixOf := func(key string) string {
		if nestedQuotaPrefix(v, key) != "" {
			return ""
		}
		return keyspace.SubjectPrefix(key)
	}
	for _, within := range []string{keyspace.Queues, keyspace.Services} {
		some, _, err := v.usageBy(within, prefixOf, pause)
		if err != nil {
			return nil, err
		}
		all = append(all, some...)
	}
	return all, nil
}

// UsageBelow is TopLevelUsage for the next level below a prefix: /apps/a/ and /apps/b/ for /apps/.
func (v *View) UsageBelow(prefix string, pause func() error) (all []PrefixUsage, err error) {
	all, rest, err := v.usageBy(prefix, func(key string) string {
		if i := strings.IndexByte(key[len(prefix):], '/'); i >= 0 && i < topLevelBytesMax {
			return key[:len(prefix)+i+1]
		}
		return ""
	}, pause)
	if rest.Bytes > 0 {
		all = append(all, rest)
	}
	return all, err
}

// usageBy groups the keys that begin with within by prefixOf. rest is the sum of the keys for which that returns "",
// and of the groups beyond the largest topLevelMax.
func (v *View) usageBy(within string, prefixOf func(key string) string, pause func() error) (all []PrefixUsage, rest PrefixUsage, err error) {
	keepLargest := func() {
		slices.SortStableFunc(all, func(a, b PrefixUsage) int { return cmp.Compare(b.Bytes, a.Bytes) })
		for ; len(all) > topLevelMax; all = all[:len(all)-1] {
			rest.add(all[len(all)-1].Usage)
		}
	}
	visited := 0
	v.core.keys.Sizes(within, func(key string, u Usage) bool {
		if prefix := prefixOf(key); prefix == "" {
			rest.add(u)
		} else if n := len(all); n > 0 && all[n-1].Prefix == prefix {
			all[n-1].add(u)
		} else {
			if n == 2*topLevelMax {
				keepLargest()
			}
			all = append(all, PrefixUsage{strings.Clone(prefix), u})
		}
		visited++
		if visited%4096 == 0 {
			err = pause()
		}
		return err == nil
	})
	keepLargest()
	slices.SortFunc(all, func(a, b PrefixUsage) int { return strings.Compare(a.Prefix, b.Prefix) })
	return all, rest, err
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
	return v.leases.OwnedIn(user, keyspace.OrdinaryClass)
}

// LeasesByUser yields the users that have leases, sorted by name, and how many each has. Leases that were granted
// without authentication, before format 9 or in another cluster belong to no user.
func (v *View) LeasesByUser() iter.Seq2[string, int] { return v.leases.Owners() }
