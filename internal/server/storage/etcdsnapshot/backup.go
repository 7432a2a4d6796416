// Package etcdsnapshot turns the state of a member into a database file of etcd, and such a file
// into the state of a member. So etcd can restore what kvorum has saved, and the other way
// round.
//
// A file contains keys with their history, leases, users and roles. It does not contain
// members and alarms, which belong to a cluster, nor the keys that sign tokens.
//
// What etcd does not know is in a bucket of its own, which etcd ignores and keeps: notes of
// the v2 API and roles for guests. If etcd has written a key since, the key has no note, as
// after any v3 write. Other buckets contain when and by whom revisions were made, the history
// ID, administrative records such as quotas, and the format of all this.
package etcdsnapshot

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"math"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/backup/etcdfile"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// StorageVersion is the version of etcd's format. Each etcd from 3.4 on reads it.
const StorageVersion = "3.6.0"

// ownBucket contains what etcd does not know: 'g' and the name of a role for guests, and
// 'n' and a revision with the note of that change.
const (
	ownBucket = "kvorum"
	guestRow  = 'g'
	noteRow   = 'n'
)

// content yields the buckets of a file.
type content struct {
	ctx      context.Context
	snapshot *state.Snapshot
	after    state.Revision // changes up to this revision are omitted
	users    *state.Users
	notes    bool // there are notes; known once the keys were read
	taken    time.Time

	// leased receives the leases that the keys use, if it is not nil.
	leased map[state.LeaseID]struct{}
}

// NewWriter returns a writer for the database file of a snapshot, which must stay open. It
// fails, also later, when ctx ends.
func NewWriter(ctx context.Context, s *state.Snapshot) (*etcdfile.Writer, error) {
	c, err := newContent(ctx, s, 0)
	if err != nil {
		return nil, err
	}
	return etcdfile.NewWriter(c.withoutUnused([]etcdfile.Bucket{
		{Name: etcdfile.AuthBucket, Pairs: c.auth},
		{Name: etcdfile.RoleBucket, Pairs: c.roles},
		{Name: etcdfile.UserBucket, Pairs: c.userRows},
		{Name: etcdfile.KeyBucket, Pairs: c.keys},
		{Name: ownBucket, Pairs: c.own},
		{Name: adminBucket, Pairs: c.adminRecords},
		{Name: authorsBucket, Pairs: c.authors},
		{Name: etcdfile.FormatBucket, Pairs: c.format},
		{Name: stampsBucket, Pairs: c.stamps},
		{Name: etcdfile.LeaseBucket, Pairs: c.leases},
		{Name: etcdfile.MetaBucket, Pairs: c.meta},
	}))
}

func newContent(ctx context.Context, s *state.Snapshot, after state.Revision) (*content, error) {
	users, err := s.Users()
	taken := time.Now().Add(time.Millisecond) // will be rounded down, and nothing may be newer
	return &content{ctx: ctx, snapshot: s, after: after, users: users, taken: taken}, err
}

type visitor = func(key, value []byte) error

func (c *content) auth(visit visitor) error {
	enabled := byte(0)
	if c.users.Enabled() {
		enabled = 1
	}
	if err := visit(etcdfile.AuthEnabled, []byte{enabled}); err != nil {
		return err
	}
	return visit(etcdfile.AuthRevision, binary.BigEndian.AppendUint64(nil, uint64(c.users.Revision())))
}

func (c *content) roles(visit visitor) error {
	for _, r := range c.users.Roles() {
		if err := visitMessage(visit, r.Name, r.Message()); err != nil {
			return err
		}
	}
	return nil
}

func (c *content) userRows(visit visitor) error {
	for _, u := range c.users.Users() {
		if err := visitMessage(visit, u.Name, u.Message()); err != nil {
			return err
		}
	}
	return nil
}

func visitMessage(visit visitor, name string, m proto.Message) error {
	value, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	if err != nil {
		return err
	}
	return visit([]byte(name), value)
}

// keys yields the history. It includes changes that are compacted but not removed yet; the
// marks in meta say so, and etcd removes them when it starts.
func (c *content) keys(visit visitor) error {
	var key, value []byte
	var failed error
	var last state.Revision
	err := c.snapshot.Changes(c.after, func(r *state.Record) bool {
		if last = r.Revision; last%1024 == 0 {
			if failed = c.ctx.Err(); failed != nil {
				return false
			}
		}
		c.notes = c.notes || len(r.Note) > 0
		if r.Lease != 0 && c.leased != nil {
			c.leased[state.LeaseID(r.Lease)] = struct{}{}
		}
		pair := etcdfile.Pair{Key: r.Key}
		if !r.Deleted() {
			pair = etcdfile.Pair{Key: r.Key, Value: r.Value, Create: int64(r.Create), Mod: int64(r.Revision), Version: r.Version, Lease: r.Lease}
		}
		key, value = revisionOf(r).Append(key[:0]), pair.Append(value[:0])
		failed = visit(key, value)
		return failed == nil
	})
	if err != nil || failed != nil {
		return cmp.Or(failed, err)
	}
	// A store that was loaded may have a revision without a change.
	if at := c.snapshot.Revision; at > 1 && at > last && at > c.snapshot.Compacted {
		return visit(etcdfile.Revision{Main: int64(at)}.Append(nil), nil)
	}
	return nil
}

func revisionOf(r *state.Record) etcdfile.Revision {
	return etcdfile.Revision{Main: int64(r.Revision), Sub: int64(r.Sub), Deleted: r.Deleted()}
}

func (c *content) own(visit visitor) error {
	for _, r := range c.users.Roles() {
		if r.Guest {
			if err := visit(append([]byte{guestRow}, r.Name...), nil); err != nil {
				return err
			}
		}
	}
	if !c.notes {
		return nil
	}
	var key []byte
	var failed error
	err := c.snapshot.Changes(c.after, func(r *state.Record) bool {
		if len(r.Note) > 0 {
			key = revisionOf(r).Append(append(key[:0], noteRow))
			failed = visit(key, r.Note)
		}
		return failed == nil
	})
	return cmp.Or(failed, err)
}

// leases yields the leases in etcd's order, in which negative ids come last.
func (c *content) leases(visit visitor) error {
	for _, negative := range []bool{false, true} {
		var failed error
		err := c.snapshot.Leases(func(l state.Lease) bool {
			if l.ID < 0 == negative {
				// With a remaining time, etcd would never renew the lease for longer.
				row := etcdfile.Lease{ID: int64(l.ID), TTL: l.Granted}
				failed = visit(binary.BigEndian.AppendUint64(nil, uint64(l.ID)), row.Append(nil))
			}
			return failed == nil
		})
		if err := cmp.Or(failed, err); err != nil {
			return err
		}
	}
	return nil
}

func (c *content) meta(visit visitor) error {
	mark := func(key []byte, at state.Revision) error {
		if at < 0 {
			return nil
		}
		return visit(key, etcdfile.Revision{Main: int64(at)}.Append(nil))
	}
	return cmp.Or(
		mark(etcdfile.FinishedCompaction, c.snapshot.Swept),
		mark(etcdfile.ScheduledCompaction, c.snapshot.Compacted),
		visit(etcdfile.StorageVersion, []byte(StorageVersion)),
	)
}

// UsersTarget receives the users and roles of a file.
type UsersTarget interface {
	SetUsers(enabled bool, revision uint64, users []state.User, roles []state.Role) error
}

// Target receives the content of a file: first the users, then the leases, then all changes in
// order, and at last the compacted revision. A state.Loader is one, and describes the methods.
type Target interface {
	UsersTarget
	AddLease(state.Lease) error
	Add(*state.Record) error
	Skip(state.Revision) error
	Compact(state.Revision) error
}

// Load passes the content of a file to a target. It fails when ctx ends. For a state.Loader, the
// history of the file becomes the ancestor of the new one.
func Load(ctx context.Context, f *etcdfile.File, to Target) error {
	if err := LoadUsers(f, to); err != nil {
		return err
	}
	if err := LoadKeys(ctx, f, to); err != nil {
		return err
	}
	l, ok := to.(*state.Loader)
	if !ok {
		return nil
	}
	from, err := f.Lineage()
	if err != nil {
		return err
	}
	return l.Continue(from)
}

// LoadKeys is Load without users and roles.
func LoadKeys(ctx context.Context, f *etcdfile.File, to Target) error {
	if err := loadChanges(ctx, f, to, 0, math.MaxInt64); err != nil {
		return err
	}
	compacted, err := f.Compacted()
	if err != nil || compacted < 0 {
		return err
	}
	return to.Compact(state.Revision(compacted))
}

// loadChanges passes the leases of a file and the changes with revisions in (after, to].
func loadChanges(ctx context.Context, f *etcdfile.File, l Target, after, to state.Revision) error {
	own, err := readOwn(f)
	if err != nil {
		return err
	}
	defer own.close()
	err = f.Pairs(etcdfile.LeaseBucket, func(_, value []byte) error {
		row, err := etcdfile.ParseLease(value)
		if err != nil {
			return err
		}
		return l.AddLease(state.Lease{ID: state.LeaseID(row.ID), Granted: row.TTL, Remaining: row.Remaining})
	})
	if err != nil {
		return err
	}
	n := 0
	var r *state.Record
	_, reuse := l.(*state.Loader) // other targets may keep a record
	err = f.Pairs(etcdfile.KeyBucket, func(key, value []byte) error {
		if n++; n%1024 == 0 && ctx.Err() != nil {
			return ctx.Err()
		}
		at, err := etcdfile.ParseRevision(key)
		if err != nil || state.Revision(at.Main) <= after || state.Revision(at.Main) > to {
			return err
		}
		if r == nil || !reuse {
			r = new(state.Record)
		}
		return addRecord(l, r, own, at, key, value)
	})
	if history, ok := l.(HistoryTarget); ok && err == nil {
		err = loadHistory(f, history, after, to)
	}
	return err
}

func addRecord(l Target, r *state.Record, own *ownRows, at etcdfile.Revision, key, value []byte) error {
	pair, err := etcdfile.ParsePair(value)
	if err != nil {
		return err
	}
	if len(pair.Key) == 0 {
		return l.Skip(state.Revision(at.Main))
	}
	inconsistent := !at.Deleted && (pair.Mod != at.Main || pair.Version == 0)
	if at.Sub > math.MaxInt32 || inconsistent {
		return fmt.Errorf("%w: revision %d does not match its pair", etcdfile.ErrDamaged, at.Main)
	}
	*r = state.Record{Revision: state.Revision(at.Main), Sub: int32(at.Sub), Key: pair.Key}
	if !at.Deleted {
		r.Value, r.Create, r.Version, r.Lease = pair.Value, state.Revision(pair.Create), pair.Version, pair.Lease
	}
	r.Note = own.noteAt(key)
	if own.failed != nil {
		return own.failed
	}
	return l.Add(r)
}

// LoadUsers passes the users, roles and administrative records of a file to a target, if there are
// any. It can be called once for each Loader.
func LoadUsers(f *etcdfile.File, l UsersTarget) error {
	own, err := readOwn(f)
	if err != nil {
		return err
	}
	own.close()
	var enabled bool
	var revision uint64
	err = f.Pairs(etcdfile.AuthBucket, func(key, value []byte) error {
		switch {
		case bytes.Equal(key, etcdfile.AuthEnabled):
			enabled = len(value) == 1 && value[0] == 1
		case bytes.Equal(key, etcdfile.AuthRevision) && len(value) == 8:
			revision = binary.BigEndian.Uint64(value)
		}
		return nil
	})
	if err != nil {
		return err
	}
	var users []state.User
	err = f.Pairs(etcdfile.UserBucket, func(key, value []byte) error {
		var m authpb.User
		if err := proto.Unmarshal(value, &m); err != nil {
			return fmt.Errorf("%w: user %.50q: %w", etcdfile.ErrDamaged, key, err)
		}
		users = append(users, state.UserOf(&m))
		return nil
	})
	if err != nil {
		return err
	}
	var roles []state.Role
	err = f.Pairs(etcdfile.RoleBucket, func(key, value []byte) error {
		var m authpb.Role
		if err := proto.Unmarshal(value, &m); err != nil {
			return fmt.Errorf("%w: role %.50q: %w", etcdfile.ErrDamaged, key, err)
		}
		role := state.RoleOf(&m)
		role.Guest = own.guests[role.Name]
		roles = append(roles, role)
		return nil
	})
	neverConfigured := !enabled && revision <= 1 && len(users)+len(roles) == 0
	if err != nil || neverConfigured {
		return err
	}
	if err := l.SetUsers(enabled, revision, users, roles); err != nil {
		return err
	}
	return loadAdminRecords(f, l)
}
