package state

import (
	"iter"
	"strings"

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

// topLevelMax is how many prefixes TopLevelUsage distinguishes.
const topLevelMax = 1000

// TopLevelUsage returns the usage of each top-level prefix, such as /shop/ or shop/, in order. Keys without one, and
// those beyond the first 1,000 prefixes, are summed in a last entry with the empty prefix.
//
// It counts the newest state. That takes time for each stored version, but reads only memory and delays no write.
// It calls pause after every few thousand keys, and returns its error.
func (v *View) TopLevelUsage(pause func() error) (all []PrefixUsage, err error) {
	var rest PrefixUsage
	visited := 0
	v.core.keys.Sizes(func(key string, u Usage) bool {
		sum := &rest
		if slash := strings.IndexByte(key[1:], '/'); slash >= 0 {
			prefix := key[:slash+2]
			if n := len(all); n < topLevelMax && (n == 0 || all[n-1].Prefix != prefix) {
				all = append(all, PrefixUsage{Prefix: strings.Clone(prefix)})
			}
			if last := &all[len(all)-1]; last.Prefix == prefix {
				sum = last
			}
		}
		sum.Keys, sum.Bytes, sum.HistoryBytes = sum.Keys+u.Keys, sum.Bytes+u.Bytes, sum.HistoryBytes+u.HistoryBytes
		if visited++; visited%4096 == 0 {
			err = pause()
		}
		return err == nil
	})
	if rest.Bytes > 0 {
		all = append(all, rest)
	}
	return all, err
}

// LeasesOf returns how many of the existing leases a user has granted.
func (v *View) LeasesOf(user string) int { return v.leases.OwnedBy(user) }

// LeasesByUser yields the users that have leases, sorted by name, and how many each has. Leases that were granted
// without authentication, before format 9 or in another cluster belong to no user.
func (v *View) LeasesByUser() iter.Seq2[string, int] { return v.leases.Owners() }
