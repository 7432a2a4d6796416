package httpapi

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/keyspace"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// quotas serves the routes of quotas and suspensions.
type quotas struct{ *member }

// quotasOf returns the quotas of the prefixes and users that are selected.
func (qs quotas) quotasOf(view *state.View, prefix, user func(string) bool) *apiclient.Quotas {
	list := &apiclient.Quotas{
		Prefixes: []apiclient.PrefixQuota{}, Users: []apiclient.UserQuota{},
		Auth: view.Users().Enabled(), AutoCompaction: compacts(qs.options.Settings()),
		FinishedJobsCount: qs.finishedJobsCount(view),
	}
	for _, q := range view.Quotas() {
		if prefix(q.Prefix) {
			u := view.QuotaUsage(q.Prefix)
			shown := apiclient.PrefixQuota{
				Bytes: uint64(u.Bytes), HistoryBytes: uint64(u.HistoryBytes), BytesMax: uint64(q.Bytes),
				Keys: uint64(u.Keys), KeysMax: uint64(q.Keys),
			}
			if utf8Text, raw := text(q.Prefix); raw == nil {
				shown.Prefix = *utf8Text
			} else {
				shown.PrefixBase64 = raw
			}
			list.Prefixes = append(list.Prefixes, shown)
		}
	}
	names := view.SuspendedUsers()
	for _, q := range view.UserQuotas() {
		names = append(names, q.User)
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if q := view.UserQuota(name); user(name) {
			list.Users = append(list.Users, apiclient.UserQuota{
				User: name, Leases: uint64(view.LeasesOf(name)), LeasesMax: uint64(q.Leases), WatchersMax: uint64(q.Watchers),
				Suspended: view.Users().Suspended(name),
			})
		}
	}
	return list
}

// finishedJobsCount reports whether the recent history of queues counts towards their quotas.
func (qs quotas) finishedJobsCount(view *state.View) bool {
	total, _ := qs.backend.Size()
	quota := qs.gate.Requests().Quota()
	ofQueues := func(q state.Quota) bool { return keyspace.InQueues(q.Prefix) }
	return slices.ContainsFunc(view.Quotas(), ofQueues) &&
		health.QueueHistoryCounts(total, quota) && health.QueueHistoryCounts(total-view.OldBytes(), quota)
}

// hasRetention reports whether the settings of a member limit its history.
func hasRetention(settings []apiclient.Setting) bool {
	return slices.ContainsFunc(settings, func(s apiclient.Setting) bool {
		value := fmt.Sprint(s.Value)
		number, _ := strconv.ParseFloat(value, 64)
		duration, _ := time.ParseDuration(value)
		return s.Name == "auto-compaction-retention" && (number > 0 || duration > 0)
	})
}

// compacts reports whether a member compacts its history periodically, or when the store fills up.
func compacts(settings []apiclient.Setting) bool {
	enabled := func(name string) bool {
		return slices.ContainsFunc(settings, func(s apiclient.Setting) bool {
			return s.Name == name && fmt.Sprint(s.Value) == "true"
		})
	}
	return hasRetention(settings) || (enabled("auto-compaction-when-full") && enabled("autopilot"))
}

func (qs quotas) listQuotas(r *request) (*apiclient.Quotas, error) {
	view, err := qs.gate.Reads.View(r.ctx, true)
	if err != nil {
		return nil, err
	}
	access, err := qs.gate.Auth.Access(r.ctx, view)
	if err != nil {
		return nil, err
	}
	return qs.visibleQuotas(view, access), nil
}

// visibleQuotas returns all quotas to operators. Other users see their own, and those of prefixes that they may read.
func (qs quotas) visibleQuotas(view *state.View, access state.Access) *apiclient.Quotas {
	all := operator.check(access) == nil
	return qs.quotasOf(view, func(prefix string) bool {
		span, _ := state.Span{End: []byte{0}}.Below(prefix)
		return all || access.Read(span.Key, span.End) == nil
	}, func(user string) bool { return all || access.Self(user) == nil })
}

// highestShare returns the used share of the prefix quota that is closest to its limit. Metrics need no login, so it
// names no prefix.
func (qs quotas) highestShare() (share float64) {
	all := qs.quotasOf(qs.backend.View(), func(string) bool { return true }, func(string) bool { return false })
	for _, q := range all.Prefixes {
		if q.BytesMax > 0 {
			share = max(share, float64(all.ChargedBytes(q))/float64(q.BytesMax))
		}
		if q.KeysMax > 0 {
			share = max(share, float64(q.Keys)/float64(q.KeysMax))
		}
	}
	return share
}

// subject returns a required parameter, and a current view, for a request that changes a record.
func (qs quotas) subject(r *request, parameter string) (string, *state.View, error) {
	const bytesMax = 4096
	name := r.Params.Get(parameter)
	if name == "" || len(name) > bytesMax {
		return "", nil, invalid("the %s must be 1 to %d bytes long", parameter, bytesMax)
	}
	if err := qs.gate.Admission.Enter(r.ctx, false); err != nil {
		return "", nil, err
	}
	view, err := qs.gate.Reads.View(r.ctx, true)
	return name, view, err
}

// administer changes records, and returns the quotas of one prefix or user afterwards.
func (qs quotas) administer(r *request, q *commandpb.AdminRequest) (*apiclient.Quotas, error) {
	if _, err := qs.gate.Writes.Propose(r.ctx, state.Administer, q); err != nil {
		return nil, err
	}
	is := func(parameter string) func(string) bool {
		return func(name string) bool { return name == r.Params.Get(parameter) }
	}
	return qs.quotasOf(qs.backend.View(), is("prefix"), is("user")), nil
}

// limit replaces a limit by a parameter, if the request has it.
func (r *request) limit(name string, limit *int64) error {
	n, err := r.number64(name, *limit, 0, math.MaxInt64)
	*limit = n
	return err
}

var errNoQuota = status.Error(codes.NotFound, "kvorum: there is no such quota")

func (qs quotas) setPrefixQuota(r *request) (*apiclient.Quotas, error) {
	prefix, view, err := qs.subject(r, "prefix")
	if err != nil {
		return nil, err
	}
	q := view.Quota(prefix)
	if err := cmp.Or(r.limit("bytes", &q.Bytes), r.limit("keys", &q.Keys)); err != nil {
		return nil, err
	}
	return qs.administer(r, q.Request())
}

func (qs quotas) deletePrefixQuota(r *request) (*apiclient.Quotas, error) {
	prefix, view, err := qs.subject(r, "prefix")
	if err != nil {
		return nil, err
	}
	none := state.Quota{Prefix: prefix}
	if view.Quota(prefix) == none {
		return nil, errNoQuota
	}
	return qs.administer(r, none.Request())
}

// account is subject for a user, which must exist.
func (qs quotas) account(r *request) (string, *state.View, error) {
	user, view, err := qs.subject(r, "user")
	if err != nil {
		return "", nil, err
	}
	if _, exists := view.Users().User(user); !exists {
		return "", nil, status.Error(codes.NotFound, fault.UserNotFound.Text)
	}
	return user, view, nil
}

func (qs quotas) setUserQuota(r *request) (*apiclient.Quotas, error) {
	user, view, err := qs.account(r)
	if err != nil {
		return nil, err
	}
	q := view.UserQuota(user)
	if err := cmp.Or(r.limit("leases", &q.Leases), r.limit("watchers", &q.Watchers)); err != nil {
		return nil, err
	}
	return qs.administer(r, q.Request())
}

func (qs quotas) deleteUserQuota(r *request) (*apiclient.Quotas, error) {
	user, view, err := qs.account(r)
	if err != nil {
		return nil, err
	}
	none := state.UserQuota{User: user}
	if view.UserQuota(user) == none {
		return nil, errNoQuota
	}
	return qs.administer(r, none.Request())
}

func (qs quotas) suspend(r *request) (*apiclient.Quotas, error) {
	user, _, err := qs.account(r)
	if err != nil {
		return nil, err
	}
	return qs.administer(r, state.SuspendUser(user))
}

func (qs quotas) resume(r *request) (*apiclient.Quotas, error) {
	certificates, err := r.Bool("old_certificates")
	if err != nil {
		return nil, err
	}
	if r.Params.Get("old_certificates") == "" { // an unset variable in a script must not make certificates valid
		certificates = false
	}
	user, _, err := qs.account(r)
	if err != nil {
		return nil, err
	}
	q := state.ResumeUser(user)
	if certificates {
		q.Delete = append(q.Delete, state.ForgetDeletedUser(user).Delete...)
	}
	return qs.administer(r, q)
}
