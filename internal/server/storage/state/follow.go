package state

import (
	"encoding/binary"
	"fmt"
	"math"

	"go.etcd.io/etcd/api/v3/authpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/auth"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/lease"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/table"
)

// Follow says which cluster this one follows. A following cluster has the keys, leases and
// users of the other one, and accepts no changes but those that the other one has made.
type Follow struct {
	Source  string // URLs of the other cluster; "" if there never was one
	Cluster uint64 // ID of the other cluster

	// Copying is set until the state is that of the other cluster at some revision. Keys
	// cannot be read before.
	Copying bool
	Copies  uint64 // how many copies have begun

	// ExactFrom is the revision from which on the state is exact during a copy. A copy that
	// continues an interrupted one must not have an older one.
	ExactFrom Revision

	Promoted bool // the cluster has stopped following

	readOnly, incomplete *fault.Fault // refusals of writes and reads
}

var followKey = []byte{table.Meta, 'f'}

const (
	followCopying  = 1
	followPromoted = 2
)

// append encodes: flags 1 | copies 8 | exact from 8 | cluster 8 | source.
func (f *Follow) append(dst []byte) []byte {
	var flags byte
	if f.Copying {
		flags |= followCopying
	}
	if f.Promoted {
		flags |= followPromoted
	}
	dst = binary.BigEndian.AppendUint64(append(dst, flags), f.Copies)
	dst = binary.BigEndian.AppendUint64(dst, uint64(f.ExactFrom))
	return append(binary.BigEndian.AppendUint64(dst, f.Cluster), f.Source...)
}

func parseFollow(b []byte) (*Follow, error) {
	if len(b) < 25 {
		return nil, fmt.Errorf("state: damaged row of the followed cluster: %x", b)
	}
	f := &Follow{
		Copying: b[0]&followCopying != 0, Promoted: b[0]&followPromoted != 0,
		Copies: binary.BigEndian.Uint64(b[1:]), ExactFrom: Revision(binary.BigEndian.Uint64(b[9:])),
		Cluster: binary.BigEndian.Uint64(b[17:]), Source: string(b[25:]),
	}
	f.setRefusals()
	return f, nil
}

func (f *Follow) setRefusals() {
	f.readOnly, f.incomplete = nil, nil
	if !f.Promoted {
		f.readOnly = fault.ReadOnly(f.Source)
	}
	if f.Copying {
		f.incomplete = fault.Incomplete(f.Source)
	}
}

// Follow returns which cluster this one follows.
func (v *View) Follow() Follow {
	if v.follow == nil {
		return Follow{}
	}
	return *v.follow
}

// Following reports whether this cluster follows another one at present.
func (v *View) Following() bool { return v.follow != nil && !v.follow.Promoted }

// Empty reports whether the cluster has had no keys, leases or users yet. Only then can it
// begin to follow another one.
func (v *View) Empty() bool { return v.emptyAt(v.Revision) }

func (v *View) emptyAt(last Revision) bool {
	return last == 1 && v.leases.Len() == 0 && v.auth.Revision() == 1
}

// incomplete returns the refusal of reads during a copy, or nil.
func (v *View) incomplete() *fault.Fault {
	if v.follow == nil {
		return nil
	}
	return v.follow.incomplete
}

// ReadOnly returns the refusal of all changes of keys, leases and users by clients and by the
// leader's tasks, or nil if they are accepted.
func (v *View) ReadOnly() *fault.Fault {
	switch {
	case v.Following():
		return v.follow.readOnly
	case v.WritesSuspended():
		return fault.Corrupt
	}
	return nil
}

// checkReadOnly returns the refusal of a command by ReadOnly. Up to format 3, only the gate
// and the leader checked that, so that commands could still be under way.
func (b *batch) checkReadOnly(rule readOnlyRule, by Principal) *fault.Fault {
	if b.next.Format < followFormat || rule == readOnlyApplies || (rule == readOnlyAppliesOwn && by == Cluster) {
		return nil
	}
	return b.next.ReadOnly()
}

// applyFollow applies a piece of the state of the cluster that this one follows.
func (b *batch) applyFollow(q *commandpb.FollowRequest) (Outcome, error) {
	if f := b.checkFollow(q); f != nil {
		return refuse(f), nil
	}
	var users *auth.Set
	var records *auth.Change
	if q.Users != nil {
		var ok bool
		if users, ok = b.followUsers(q.Users); !ok {
			return refuse(fault.Malformed), nil
		}
		if b.next.Format >= adminFormat {
			records = users.Begin()
			if f := records.ReplaceRecords(adminRecordsOf(q.Users.Records)); f != nil {
				return refuse(f), nil
			}
		}
	}

	if users != nil {
		users.Write(&b.rows, b.next.auth)
		b.next.auth = users
	}
	if records != nil {
		b.next.auth = records.Done(&b.rows)
	}
	var o Outcome
	from := len(b.events)
	b.followLeases(q, &o)
	b.followChanges(q.Changes, &o)
	o.Events = b.events[from:len(b.events):len(b.events)]
	b.keys.Advance(max(b.keys.Revision(), Revision(q.Revision)))
	if at := Revision(q.Compacted); at > 0 && at > b.keys.Compacted() {
		b.keys.Compact(at)
	}
	b.setFollow(q)
	return o, nil
}

// checkFollow validates a request, except for its users, and returns its refusal or nil.
func (b *batch) checkFollow(q *commandpb.FollowRequest) *fault.Fault {
	now := b.next.Follow()
	last := b.keys.Revision()
	switch {
	case now.Promoted:
		return fault.NotFollowing
	case now.Source == "" && (q.Source == "" || !q.Copying):
		return fault.NotFollowing
	case now.Source == "" && !b.next.emptyAt(last):
		return fault.NotEmpty
	case q.After != 0 && Revision(q.After) != last:
		return fault.FollowConflict
	case q.Promoted && now.Copying && !q.Complete:
		return b.next.incomplete()
	case q.Promoted && q.Copying:
		return fault.Malformed
	}
	at := Position{Main: last, Sub: math.MaxInt32}
	for _, c := range q.Changes {
		r := recordOf(c)
		if checkRecord(&r, at) != nil {
			return fault.Malformed
		}
		at = Position{Main: r.Revision, Sub: r.Sub}
	}
	last = max(at.Main, Revision(q.Revision))
	if last > revisionMax || Revision(q.Compacted) > last {
		return fault.Malformed
	}
	for _, l := range q.Leases {
		if l.GetID() == 0 || l.GetTTL() < 1 || l.GetTTL() > lease.SecondsMax {
			return fault.Malformed
		}
	}
	return nil
}

func recordOf(c *commandpb.FollowedChange) Record {
	return Record{
		Revision: Revision(c.GetRevision()), Sub: c.GetSub(), Key: c.GetKey(), Value: c.GetValue(),
		Create: Revision(c.GetCreate()), Version: c.GetVersion(), Lease: c.GetLease(), Note: c.GetNote(),
	}
}

// followUsers decodes users and roles.
func (b *batch) followUsers(q *commandpb.FollowedUsers) (*auth.Set, bool) {
	var users []User
	for _, encoded := range q.Users {
		var m authpb.User
		if proto.Unmarshal(encoded, &m) != nil {
			return nil, false
		}
		users = append(users, auth.UserOf(&m))
	}
	guests := map[string]bool{}
	for _, name := range q.GuestRoles {
		guests[name] = true
	}
	var roles []Role
	for _, encoded := range q.Roles {
		var m authpb.Role
		if proto.Unmarshal(encoded, &m) != nil {
			return nil, false
		}
		role := auth.RoleOf(&m)
		role.Guest = guests[role.Name]
		roles = append(roles, role)
	}
	set, err := b.next.auth.Replace(q.Enabled, auth.Revision(q.Revision), users, roles)
	return set, err == nil
}

func (b *batch) followLeases(q *commandpb.FollowRequest, o *Outcome) {
	for _, l := range q.Leases {
		b.putLease(Lease{ID: LeaseID(l.GetID()), Granted: l.GetTTL()}, o)
	}
	for _, id := range q.EndedLeases {
		if l, ok := b.next.leases.Find(LeaseID(id)); ok {
			b.endLease(l, o)
		}
	}
}

func (b *batch) putLease(l Lease, o *Outcome) {
	isNew := !b.next.leases.Has(l.ID)
	b.next.leases = b.next.leases.Put(&b.rows, l)
	o.Leases = append(o.Leases, LeaseChange{Lease: l, New: isNew})
}

// unknownSeconds is the TTL of a lease that keys had in the source, but that does not exist
// there. Clients do not ask for exactly this one.
const unknownSeconds = lease.SecondsMax - 1

// followChanges adds changes. If a key has an unknown lease, that lease exists here as long as it
// has keys (L2). History contains many leases that have ended, and etcd may also lose one that
// still has keys: these never expire there.
func (b *batch) followChanges(changes []*commandpb.FollowedChange, o *Outcome) {
	for i, c := range changes {
		r := recordOf(c)
		if id := LeaseID(r.Lease); id != 0 && !b.next.leases.Has(id) {
			b.putLease(Lease{ID: id, Granted: unknownSeconds}, o)
		}
		before := LeaseID(b.keys.Get(r.Key).Lease)
		b.add(&r)
		if l, ok := b.next.leases.Find(before); ok && l.Granted == unknownSeconds {
			b.endLease(l, o)
		}
		if i == len(changes)-1 || changes[i+1].GetRevision() != c.GetRevision() {
			b.seal()
		}
	}
}

// endLease deletes a lease unless it has keys.
func (b *batch) endLease(l Lease, o *Outcome) {
	for range b.next.leases.Keys(l.ID) {
		return
	}
	b.next.leases = b.next.leases.Delete(&b.rows, l.ID)
	o.Leases = append(o.Leases, LeaseChange{Lease: l, Gone: true})
}

// setFollow stores what a request says about the followed cluster.
func (b *batch) setFollow(q *commandpb.FollowRequest) {
	before := b.next.Follow()
	f := before
	if q.Source != "" {
		f.Source, f.Cluster = q.Source, q.Cluster
	}
	if q.Copying {
		f.Copying, f.ExactFrom = true, Revision(q.ExactFrom)
		f.Copies++
	}
	if q.Complete {
		f.Copying, f.ExactFrom = false, 0
	}
	f.Promoted = q.Promoted
	if f == before {
		return
	}
	f.setRefusals()
	b.next.follow = &f
	b.rows.Set(followKey, f.append(nil))
}
