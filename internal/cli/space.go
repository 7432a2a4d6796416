package cli

import (
	"context"
	"fmt"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/protocol/keyspace"
)

const noSpaceHint = `The store accepts only reads and deletes: it has reached its quota, or disks are almost full. To see which: kvorum doctor
For a disk, delete other files on it, or enlarge it. For the quota, or if there are no other files:
  {{program}} del KEY              # delete what is not needed
  ` + health.CompactCommand + `
` + health.CompactionCaveat + `
Writes are accepted again within seconds. If the quota was reached, a larger --quota-backend-bytes on all servers helps, too.
An alarm that was raised manually, or with --autopilot=false, stays until: {{program}} alarm disarm`

const prefixQuotaHint = `The write exceeds a quota, probably that of its prefix. To see the usage: kvorum quota list
A full queue accepts jobs again once workers have finished some. If the store is over half full, finished jobs count too.
Have root raise the quota, or delete keys below the prefix. Deleted keys and old values count toward its bytes for five minutes,
or without --auto-compaction-when-full until this is run:
  ` + health.CompactCommand + `
` + health.CompactionCaveat + `
If no prefix is near its quota, the store or a disk is full: kvorum doctor`

// spaceHint explains a write that was rejected for lack of space. A full store and the quota of a prefix cause the same
// error, but only the store raises an alarm.
func (a *App) spaceHint(ctx context.Context, cfg clientv3.Config) string {
	ctx, cancel := context.WithTimeout(ctx, a.CommandTimeout)
	defer cancel()
	s, err := a.Open(ctx, cfg, Lazy)
	if err != nil {
		return prefixQuotaHint
	}
	defer s.Close()
	if r, err := s.API.Send(ctx, apiclient.Request{Path: "/health"}); err == nil && strings.Contains(string(r.Body), "NOSPACE") {
		return noSpaceHint
	}
	if a.Called == Etcdctl {
		return prefixQuotaHint
	}
	quotas, _ := apiclient.Call[apiclient.Quotas](ctx, s.API, apiclient.Request{Path: "quotas"}) // the hint is valid without them
	return quotaHint(quotas)
}

// quotaHint returns the advice for a write that a prefix quota has rejected. The error does not say whether the limit of bytes or of
// keys was reached. The usual advice, a compaction, discards history but frees no keys, so the hint also names the prefixes that
// are at their limit of keys.
func quotaHint(quotas apiclient.Quotas) string {
	const namedMax, keysOfJob = 3, 4
	var full []string
	for _, q := range quotas.Prefixes {
		needed := uint64(1)
		if keyspace.InQueues(q.Name()) {
			needed = keysOfJob // with its body, ID and delay
		}
		if q.KeysMax > 0 && q.Keys+needed > q.KeysMax && len(full) < namedMax {
			full = append(full, fmt.Sprintf("The prefix %q has reached its limit of keys (%d). A compaction does not help there: "+
				"delete keys, or have root raise --keys.\n", q.Name(), q.KeysMax))
		}
	}
	first, rest, _ := strings.Cut(prefixQuotaHint, "\n")
	return first + "\n" + strings.Join(full, "") + rest
}
