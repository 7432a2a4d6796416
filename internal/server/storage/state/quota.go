package state

import (
	"bytes"
	"encoding/binary"
	"iter"
	"math"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/keyspace"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/auth"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/mvcc"
)

// Quotas are replicated, but Apply does not enforce them: stored bytes depend on how far a member's sweep is (I2).
// A command is checked before it is proposed, so the commands in progress can exceed a quota.

// Kinds of administrative records. A value consists of two limits, 8 bytes each.
const (
	quotaKind     = "quota" // the record's name is the prefix
	userQuotaKind = auth.UserQuotaKind
)

// quotasMax is how many prefixes may have a quota. Each change of users or records visits all of them.
const quotasMax = 10_000

// Quota limits the keys with a prefix. A limit of 0 is none.
type Quota struct {
	Prefix string
	Bytes  int64 // includes recent history, except in queues
	Keys   int64
}

// UserQuota limits what a user keeps open. A limit of 0 is none.
type UserQuota struct {
	User     string
	Leases   int64 // maximum number of leases in the cluster
	Watchers int64 // maximum number of watchers on each member
}

// Request returns the request of an Administer command that sets the quota, or deletes it if it has no limit.
func (q Quota) Request() *commandpb.AdminRequest {
	return setLimits(quotaKind, q.Prefix, q.Bytes, q.Keys)
}

// Request returns the request of an Administer command that sets the quota, or deletes it if it has no limit.
func (q UserQuota) Request() *commandpb.AdminRequest {
	return setLimits(userQuotaKind, q.User, q.Leases, q.Watchers)
}

func setLimits(kind, name string, a, b int64) *commandpb.AdminRequest {
	if a == 0 && b == 0 {
		return DeleteAdminRecord(kind, name)
	}
	return SetAdminRecord(kind, name, binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, uint64(a)), uint64(b)))
}

func parseLimits(value string) (a, b int64) {
	if len(value) < 16 {
		return 0, 0
	}
	return int64(binary.BigEndian.Uint64([]byte(value[:8]))), int64(binary.BigEndian.Uint64([]byte(value[8:16])))
}

// checkQuotas returns the refusal of records with too many quotas, or with one prefix that begins with another.
func checkQuotas(records iter.Seq2[string, string]) *fault.Fault {
	n, last := 0, ""
	for prefix := range records {
		if n++; n > quotasMax {
			return fault.TooManyQuotas
		}
		if n > 1 && strings.HasPrefix(prefix, last) {
			return fault.QuotasOverlap(last, prefix)
		}
		last = prefix
	}
	return nil
}

// quotas are the decoded quotas of prefixes. They never change.
type quotas struct {
	limits []Quota
	meters mvcc.Meters // meters[i] measures the prefix of limits[i]
}

// loadQuotas decodes the quotas of prefixes and gives their meters to the store. It keeps the meters of
// earlier quotas, which may be nil. The result is nil if there are no quotas.
func loadQuotas(records *auth.Set, earlier *quotas, store *mvcc.Store) *quotas {
	var q quotas
	for prefix, value := range records.Records(quotaKind) {
		limit, meter := Quota{Prefix: prefix}, &mvcc.Meter{Prefix: prefix}
		limit.Bytes, limit.Keys = parseLimits(value)
		if i := earlier.index(prefix); i >= 0 {
			meter = earlier.meters[i]
		}
		q.limits, q.meters = append(q.limits, limit), append(q.meters, meter)
	}
	store.SetMeters(q.meters)
	if len(q.limits) == 0 {
		return nil
	}
	return &q
}

// index returns the index of the quota with exactly this prefix, or -1.
func (q *quotas) index(prefix string) int {
	if q != nil {
		if i := q.meters.Find(prefix); i >= 0 && q.limits[i].Prefix == prefix {
			return i
		}
	}
	return -1
}

// Quotas returns the quotas of prefixes in order. The caller must not change them.
func (v *View) Quotas() []Quota {
	if v.quotas == nil {
		return nil
	}
	return v.quotas.limits
}

// Quota returns the quota with exactly this prefix. It has no limits if there is none.
func (v *View) Quota(prefix string) Quota {
	if i := v.quotas.index(prefix); i >= 0 {
		return v.quotas.limits[i]
	}
	return Quota{Prefix: prefix}
}

// UserQuota returns the quota of a user. It has no limits if there is none.
func (v *View) UserQuota(user string) UserQuota {
	value, _ := v.auth.Record(userQuotaKind, user)
	q := UserQuota{User: user}
	q.Leases, q.Watchers = parseLimits(value)
	return q
}

// UserQuotas returns the quotas of users, sorted by name.
func (v *View) UserQuotas() (all []UserQuota) {
	for user := range v.auth.Records(userQuotaKind) {
		all = append(all, v.UserQuota(user))
	}
	return all
}

// queueLeasesSpare is the allowance for leases of queues whose keys are gone: they remain until they expire.
const queueLeasesSpare = 1000

// mayGrant reports whether a user's quota permits another lease. A queue needs at most one lease for each of its keys,
// which the quota of its prefix limits, so its leases are limited by its keys.
func (v *View) mayGrant(user string, class keyspace.QuotaClass) bool {
	limit := v.UserQuota(user).Leases
	if limit <= 0 || int64(v.leases.OwnedBy(user)) < limit {
		return true
	}
	queues := v.queuesOf(user)
	if class == keyspace.OrdinaryClass || len(queues) == 0 {
		return int64(v.LeasesOf(user)) < limit
	}
	excess := v.leases.OwnedIn(user, class) - queueLeasesSpare
	for _, keys := range queues {
		excess -= v.KeyCount(keys)
	}
	return int64(excess) < limit
}

// queuesOf returns the keys of queues that a user may write.
//
// Any prefix may be the namespace of a proxy. So that not every user has the allowances of queues, a namespace counts only if
// the permission names its queues, or if it has some.
func (v *View) queuesOf(user string) (queues []Span) {
	for _, r := range v.auth.Rights(user).Writable() {
		key, end := r.Bounds()
		for _, prefix := range keyspace.QueuesNear(string(key)) {
			part, some := Span{Key: key, End: end}.Below(prefix)
			if some && (prefix == keyspace.Queues || bytes.HasPrefix(key, []byte(prefix)) || v.KeyCount(part) > 0) {
				queues = append(queues, part)
			}
		}
	}
	return queues
}

// CheckQuota returns the refusal of a command that would exceed a quota. Deletions never do. The first call for a
// prefix takes time for each of its versions.
func (v *View) CheckQuota(c Command) error { return v.checkQuota(c, exactly) }

// CheckQuotaWithReserve is CheckQuota for a command that may exceed the quota of a prefix by a tenth, and at least
// by 1 MiB and 1,000 keys.
func (v *View) CheckQuotaWithReserve(c Command) error { return v.checkQuota(c, withReserve) }

// CheckQuotaWithHistory is CheckQuotaWithReserve, but counts the history of queues as well. It is an additional check
// for a store that is filling up.
func (v *View) CheckQuotaWithHistory(c Command) error { return v.checkQuota(c, withHistory) }

func (v *View) checkQuota(c Command, mode quotaMode) error {
	if c.Kind == LeaseGrant {
		grant, _ := c.Request.(*pb.LeaseGrantRequest)
		if !v.mayGrant(c.Principal.User, keyspace.ClassOfLease(grant.GetID())) {
			return fault.LeaseQuota
		}
		return nil
	}
	e := estimator{view: v, leaseMemory: math.MaxInt64}
	e.command(c)
	if e.growth.fits(v, withoutBlocking) {
		return nil
	}
	adds := e.growth
	// Only the branch that would run now counts, so that a transaction can delete although its other branch writes.
	if txn, ok := c.Request.(*pb.TxnRequest); ok {
		if p, err := resolveTxn(txn, v.keys); err == nil {
			adds = p.growth(v)
		}
	}
	if !adds.fits(v, mode) {
		return fault.NoSpace
	}
	return nil
}

// growth returns what the operations of p add below the prefixes with a quota.
func (p *resolvedTxn) growth(v *View) (g growth) {
	_ = p.each(func(op *pb.RequestOp) error {
		if put := op.GetRequestPut(); put != nil {
			g.add(v, put.Key, len(put.Value))
		}
		return nil
	})
	return g
}

// growth is what a command adds below each prefix with a quota, by the index of the quota.
type growth map[int]Usage

// add counts a put.
func (g *growth) add(v *View, key []byte, valueBytes int) {
	if v.quotas == nil {
		return
	}
	i := v.quotas.meters.Find(string(key))
	if i < 0 {
		return
	}
	if *g == nil {
		*g = growth{}
	}
	adds := (*g)[i]
	adds.Bytes += mvcc.PutBytes(len(key), valueBytes)
	if v.quotas.limits[i].Keys > 0 && !v.keys.Get(key).Exists() {
		adds.Keys++
	}
	(*g)[i] = adds
}

// quotaMode says how growth is compared with a quota.
type quotaMode int

const (
	withoutBlocking quotaMode = iota // the history of queues counts, and a prefix whose usage is not known yet does not fit
	exactly
	withReserve // see CheckQuotaWithReserve
	withHistory // see CheckQuotaWithHistory
)

// fits reports whether the growth is within all quotas.
func (g growth) fits(v *View, mode quotaMode) bool {
	for i, adds := range g {
		limit, meter := v.quotas.limits[i], v.quotas.meters[i]
		if mode == withoutBlocking && !meter.Ready() {
			return false
		}
		enough := int64(math.MaxInt64)
		if mode == withHistory || (mode != withoutBlocking && !keyspace.InQueues(limit.Prefix)) {
			enough = limit.Bytes - adds.Bytes
		}
		used := v.charged(i, enough)
		if mode == exactly || mode == withReserve {
			used.Bytes = keyspace.ChargedBytes(limit.Prefix, used.Bytes, used.HistoryBytes)
		}
		if mode == withReserve || mode == withHistory {
			used.Bytes, used.Keys = used.Bytes-max(limit.Bytes/10, 1<<20), used.Keys-max(limit.Keys/10, 1000)
		}
		if (limit.Bytes > 0 && used.Bytes+adds.Bytes > limit.Bytes) || (adds.Keys > 0 && used.Keys+adds.Keys > limit.Keys) {
			return false
		}
	}
	return true
}
