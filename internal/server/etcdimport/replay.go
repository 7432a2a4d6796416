package etcdimport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"slices"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/backup/etcdwal"
	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// replay applies the requests in etcd's log to a state, with the results that they had in
// etcd. A request in the log need not have succeeded there: etcd decides that when it
// applies the entry, from the keys, alarms, users and roles at that point.
type replay struct {
	machine *state.Machine
	loader  *state.Loader // If it is nil, v3 requests other than alarms are only decoded.
	version version
	after   uint64 // index of the last entry that the state contains
	v2      *v2Store

	compacted int64   // the compacted revision, or -1
	markers   markers // set only if the result is compared with other members

	users       *state.Users                    // users and roles after the last change of either
	permissions map[string][]*authpb.Permission // by role; see changePermissions

	alarms    map[alarm]bool
	enforced  pb.AlarmType // the alarm by which etcd refuses requests
	unchecked bool         // an alarm has disabled the permission checks of earlyRules

	changes int // requests that were applied
}

type alarm struct {
	kind   pb.AlarmType
	member uint64
}

// leaseSecondsMin is the shortest TTL that etcd grants with its default settings.
const leaseSecondsMin = 2

// entries applies entries whose indexes lie in (first, last].
func (r *replay) entries(ctx context.Context, o Options, all iter.Seq2[etcdwal.Entry, error], first, last uint64) error {
	for e, err := range all {
		if err := cmp.Or(err, ctx.Err()); err != nil {
			return err
		}
		if err := r.entry(e); err != nil {
			return err
		}
		o.Progress("Applying the log", int64(e.Index-first), int64(last-first))
	}
	return nil
}

// entry applies an entry to the stores that do not contain it yet.
func (r *replay) entry(e etcdwal.Entry) error {
	if err := r.apply(e); err != nil {
		return fmt.Errorf("entry %d of the log: %w", e.Index, err)
	}
	return nil
}

func (r *replay) apply(e etcdwal.Entry) error {
	switch v2, ok := parseV2Request(e.Data); {
	case len(e.Data) == 0:
		return nil // the empty entry of a new leader
	case (e.Membership || ok) && e.Index <= r.v2.after:
		return nil
	case e.Membership:
		return r.v2.membership(e)
	case ok:
		return r.v2.request(&v2)
	case e.Index <= r.after:
		return nil
	}
	q := new(pb.InternalRaftRequest)
	if err := proto.Unmarshal(e.Data, q); err != nil {
		return err
	}
	return r.request(q)
}

func (r *replay) request(q *pb.InternalRaftRequest) error {
	if q.Alarm != nil {
		r.alarm(q.Alarm)
		return nil
	}
	c, err := r.commandOf(q)
	if err != nil || c.Request == nil || r.loader == nil {
		return err
	}
	if admitted, err := r.admits(q, c.Kind); err != nil || !admitted {
		return err
	}
	if q.AuthRoleGrantPermission != nil || q.AuthRoleRevokePermission != nil {
		return r.changePermissions(q)
	}
	c.Principal = r.principal(q, c.Kind)
	out, err := r.loader.Apply(c)
	if err != nil {
		return err
	}
	if slices.Contains(impossible, out.Refusal) {
		return fmt.Errorf("a request that etcd does not accept: %w", out.Refusal)
	}
	if out.Refusal != nil {
		return nil
	}
	r.changes++
	if q.Compaction != nil {
		r.compacted = q.Compaction.Revision
	}
	if q.AuthRoleDelete != nil {
		delete(r.permissions, q.AuthRoleDelete.Role)
	}
	if c.Kind == state.Auth {
		return r.readUsers()
	}
	return nil
}

// impossible are refusals of requests that etcd does not even write to its log.
var impossible = []*fault.Fault{
	fault.Malformed, fault.NotCapable, fault.EmptyKey, fault.ValueProvided, fault.LeaseProvided,
	fault.TooManyOps, fault.InvalidSortOption, fault.TxnTooCostly,
}

// rules are the checks that etcd makes before it executes a request.
type rules int

const (
	// earlyRules, those of etcd 3.4.23, ignore nested transactions, and check no permissions after an alarm was raised.
	earlyRules rules = iota

	// currentRules are those of etcd 3.7.
	currentRules
)

var errUndecidable = errors.New("only etcd can tell whether it was executed: start etcd on this member, write a key, " +
	"and stop etcd with SIGTERM, so that its database contains the result")

// admits reports whether etcd has executed a request, as far as alarms and permissions decide that. Patch releases of
// 3.5 and 3.6 have changed the rules, and etcd's files do not name the patch release. So both rules must agree for those.
func (r *replay) admits(q *pb.InternalRaftRequest, kind state.Kind) (bool, error) {
	by := func(which rules) (bool, error) {
		if r.suspended(q, which) {
			return false, nil
		}
		return r.permits(q, kind, which)
	}
	if r.version.before(5) {
		return by(earlyRules)
	}
	admitted, err := by(currentRules)
	if admitted || err != nil || !r.version.before(7) {
		return admitted, err
	}
	if admitted, err = by(earlyRules); admitted {
		err = fmt.Errorf("the releases of etcd 3.%d differ in whether they refuse it, so %w", r.version, errUndecidable)
	}
	return false, err
}

// suspended reports whether an alarm prevents a request.
func (r *replay) suspended(q *pb.InternalRaftRequest, by rules) bool {
	switch r.enforced {
	case pb.AlarmType_CORRUPT:
		return q.Put != nil || q.DeleteRange != nil || q.Txn != nil || q.Compaction != nil || q.LeaseGrant != nil || q.LeaseRevoke != nil
	case pb.AlarmType_NOSPACE:
		return q.Put != nil || q.LeaseGrant != nil || putsIn(q.Txn, by)
	}
	return false
}

func putsIn(q *pb.TxnRequest, by rules) bool {
	puts := func(op *pb.RequestOp) bool {
		return op.GetRequestPut() != nil || (by == currentRules && putsIn(op.GetRequestTxn(), by))
	}
	return slices.ContainsFunc(q.GetSuccess(), puts) || slices.ContainsFunc(q.GetFailure(), puts)
}

func (r *replay) alarmed(kind pb.AlarmType) bool {
	for a := range r.alarms {
		if a.kind == kind {
			return true
		}
	}
	return false
}

// enforceAlarms enforces the most severe alarm, as etcd does when it starts.
func (r *replay) enforceAlarms() {
	r.enforced = pb.AlarmType_NONE
	for _, kind := range []pb.AlarmType{pb.AlarmType_NOSPACE, pb.AlarmType_CORRUPT} {
		if r.alarmed(kind) {
			r.enforced = kind
		}
	}
}

func (r *replay) alarm(q *pb.AlarmRequest) {
	a, before := alarm{q.Alarm, q.MemberID}, r.alarmed(q.Alarm)
	switch {
	case q.Action == pb.AlarmRequest_ACTIVATE && q.Alarm != pb.AlarmType_NONE:
		r.alarms[a] = true
	case q.Action == pb.AlarmRequest_DEACTIVATE:
		delete(r.alarms, a)
	}

	// Before 3.6, etcd replaces all its checks when the first alarm of a kind is raised, or the last one is cleared.
	known := q.Alarm == pb.AlarmType_NOSPACE || q.Alarm == pb.AlarmType_CORRUPT
	switch after := r.alarmed(q.Alarm); {
	case !r.version.before(6):
		r.enforceAlarms()
	case known && after && !before:
		r.enforced, r.unchecked = q.Alarm, true
	case known && before && !after:
		r.enforced, r.unchecked = pb.AlarmType_NONE, false
	}
}

// commandOf returns the command for a request, without a request if it changes nothing.
func (r *replay) commandOf(q *pb.InternalRaftRequest) (c state.Command, err error) {
	switch {
	case q.Put != nil:
		return state.Command{Kind: state.Put, Request: q.Put}, nil
	case q.DeleteRange != nil:
		return state.Command{Kind: state.DeleteRange, Request: q.DeleteRange}, nil
	case q.Txn != nil:
		r.adaptRanges(q.Txn)
		return state.Command{Kind: state.Txn, Request: q.Txn}, nil
	case q.Compaction != nil:
		return state.Command{Kind: state.Compact, Request: q.Compaction}, nil
	case q.LeaseGrant != nil:
		q.LeaseGrant.TTL = max(leaseSecondsMin, q.LeaseGrant.TTL)
		return state.Command{Kind: state.LeaseGrant, Request: q.LeaseGrant}, nil
	case q.LeaseRevoke != nil:
		return state.Command{Kind: state.LeaseRevoke, Request: q.LeaseRevoke}, nil
	case q.LeaseCheckpoint != nil:
		return state.Command{Kind: state.LeaseCheckpoint, Request: q.LeaseCheckpoint}, nil
	}
	switch change, accepted := r.authChangeOf(q); {
	case change != nil && accepted:
		return state.Command{Kind: state.Auth, Request: &commandpb.AuthRequest{Changes: []*commandpb.AuthChange{change}}}, nil
	case change == nil && !withoutEffect(q):
		return c, errors.New("this version does not know the request: the log was written by a newer etcd")
	}
	return c, nil
}

// adaptRanges makes the ranges of a transaction fail exactly when they do in etcd. Their results change nothing.
func (r *replay) adaptRanges(q *pb.TxnRequest) {
	for _, op := range slices.Concat(q.GetSuccess(), q.GetFailure()) {
		if get := op.GetRequestRange(); get != nil {
			get.SortOrder, get.SortTarget = pb.RangeRequest_NONE, pb.RangeRequest_KEY // etcd 3.4 accepts invalid ones.

			// etcd reports such a revision as compacted, and kvorum would read the newest.
			if get.Revision < min(0, r.compacted) {
				get.Revision = math.MaxInt64
			}
		}
		r.adaptRanges(op.GetRequestTxn())
	}
}

// withoutEffect reports whether a request changes neither keys nor leases nor users.
func withoutEffect(q *pb.InternalRaftRequest) bool {
	return q.Range != nil || q.Authenticate != nil || q.AuthStatus != nil ||
		q.AuthUserGet != nil || q.AuthUserList != nil || q.AuthRoleGet != nil || q.AuthRoleList != nil ||
		q.ClusterVersionSet != nil || q.ClusterMemberAttrSet != nil || q.DowngradeInfoSet != nil || q.DowngradeVersionTest != nil
}
