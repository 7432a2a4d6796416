package plan

import (
	"cmp"
	"fmt"
	"slices"
	"sort"
	"strings"

	"github.com/kvorum/kvorum/internal/feature/release/folder"
	"github.com/kvorum/kvorum/internal/system/shell"
)

// Quota is the usage and the limits of a prefix. A limit of 0 means none.
type Quota struct {
	Prefix          string
	Keys, KeysMax   int64
	Bytes, BytesMax int64
}

// versionBytesMax is an upper bound on the overhead that each version counts toward a quota, besides its key and
// value.
const versionBytesMax = 64

// QuotaError reports changes that exceed the quota of a prefix.
type QuotaError struct {
	text   string
	Remedy string // the arguments of a command that raises the quota far enough
}

func (e *QuotaError) Error() string { return e.text }

// CheckQuotas returns a *QuotaError if the changes cannot fit in a quota. The overhead of a version is not known
// exactly, so it counts only if the store has already rejected the changes. The prefixes must not overlap.
func CheckQuotas(quotas []Quota, changes []Change, rejected bool) error {
	slices.SortFunc(quotas, func(a, b Quota) int { return cmp.Compare(a.Prefix, b.Prefix) })
	type growth struct{ created, deleted, peak, bytes, versions int64 }
	adds := make([]growth, len(quotas))
	for _, c := range changes {
		i := sort.Search(len(quotas), func(i int) bool { return quotas[i].Prefix > c.Key }) - 1
		if i < 0 || !strings.HasPrefix(c.Key, quotas[i].Prefix) {
			continue
		}
		g := &adds[i]
		if c.Delete {
			g.deleted++
			continue
		}
		g.bytes, g.versions = g.bytes+int64(len(c.Key)+len(c.Value)), g.versions+1
		if c.Revision == 0 {
			g.created++
			g.peak = max(g.peak, g.created-g.deleted)
		}
	}
	for i, q := range quotas {
		g := adds[i]
		enoughKeys, enoughBytes := q.Keys+g.created, q.Bytes+g.bytes+g.versions*versionBytesMax
		keys, bytes := q.Keys+g.peak, q.Bytes+g.bytes
		if rejected {
			keys, bytes = enoughKeys, enoughBytes
		}
		var limits []string
		remedy := "quota set " + shell.Quote(q.Prefix)
		if q.KeysMax > 0 && g.created > 0 && keys > max(q.KeysMax, q.Keys) {
			limits = append(limits, fmt.Sprintf("%d keys, and this change needs %d", q.KeysMax, enoughKeys))
			remedy += fmt.Sprintf(" --keys %d", enoughKeys)
		}
		exceedsBytes := bytes > q.BytesMax || (limits != nil && enoughBytes > q.BytesMax)
		if q.BytesMax > 0 && g.versions > 0 && exceedsBytes {
			limits = append(limits,
				fmt.Sprintf("%d bytes including history, and this change needs about %d", q.BytesMax, enoughBytes))
			remedy += fmt.Sprintf(" --bytes %dMiB", enoughBytes>>20+1)
		}
		if limits != nil {
			text := "the quota of " + folder.PrintableLine(q.Prefix) + " is " + strings.Join(limits, "; it is ")
			return &QuotaError{text, remedy}
		}
	}
	return nil
}
