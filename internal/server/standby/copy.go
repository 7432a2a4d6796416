package standby

import (
	"bytes"
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/server/storage/etcdsnapshot"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

var errOldSnapshot = errors.New("the snapshot came from a lagging member of the source: retrying")

// copy makes the state equal to a snapshot of the source. If the state is not empty, it is that of
// an earlier revision of the source.
func (f *Follower) copy(ctx context.Context, term state.Term, src *source) error {
	_, cluster, err := src.revision(ctx)
	if err != nil {
		return err
	}
	f.o.Log.Info("copying the other cluster", "source", URLs(f.o.Source), "revision", f.member.View().Revision)
	file, content, err := src.snapshot(ctx, f.o.Dir)
	if err != nil {
		return err
	}
	defer file.Close()
	compacted, err := content.Compacted()
	if err != nil {
		return err
	}
	compacted = max(0, compacted)
	if state.Revision(compacted) < f.member.View().Follow().ExactFrom {
		return errOldSnapshot
	}

	c := copying{pieces: f.pieces(ctx, term), reached: 1, compacted: state.Revision(compacted), keys: map[string]bool{}}
	c.from = c.last
	c.next.Source, c.next.Cluster = URLs(f.o.Source), cluster
	// Continuing an interrupted copy does not count as another one, so that the first remains recognizable.
	if now := f.member.View().Follow(); !now.Copying || now.ExactFrom != c.compacted {
		c.next.Copying, c.next.ExactFrom = true, compacted
	}
	if err := etcdsnapshot.LoadUsers(content, c.pieces); err != nil { // FO3
		return err
	}
	if err := c.propose(); err != nil {
		return err
	}
	if err := etcdsnapshot.Load(ctx, content, &c); err != nil {
		return err
	}
	if c.reached < c.from {
		return errOldSnapshot
	}
	c.next.Revision, c.next.Compacted, c.next.Complete = int64(c.reached), compacted, true
	return c.propose()
}

// copying receives the content of a snapshot (etcdsnapshot.Target) and proposes what is newer than the
// state.
//
// The snapshot has no history before its compacted revision, only the keys that existed there. So
// keys that exist here, but not there, are deleted at that revision. Once it is passed, the
// state is exact again.
type copying struct {
	*pieces
	from      state.Revision  // local revision when the copy began
	reached   state.Revision  // last revision read from the snapshot
	compacted state.Revision  // compacted revision of the source, or 0
	keys      map[string]bool // keys that exist at the compacted revision; filled only if from is below it
	exact     bool            // missing keys were deleted
}

func (c *copying) Add(r *state.Record) error {
	if r.Revision > c.compacted {
		if err := c.deleteMissing(); err != nil {
			return err
		}
	} else if c.from < c.compacted && c.from > 1 {
		if r.Deleted() {
			delete(c.keys, string(r.Key))
		} else {
			c.keys[string(r.Key)] = true
		}
	}
	c.reached = r.Revision
	if r.Revision <= c.from {
		return nil
	}
	if r.Revision == c.compacted && c.last != r.Revision {
		// The deletions belong into the command that contains this revision.
		if err := c.propose(); err != nil {
			return err
		}
	}
	return c.add(&commandpb.FollowedChange{
		Revision: int64(r.Revision), Sub: r.Sub, Key: bytes.Clone(r.Key), Value: bytes.Clone(r.Value),
		Create: int64(r.Create), Version: r.Version, Lease: r.Lease, Note: bytes.Clone(r.Note),
	})
}

// deleteMissing deletes the keys that did not exist any more at the compacted revision. It is
// called once all changes up to there were added.
func (c *copying) deleteMissing() error {
	if c.exact || c.from >= c.compacted || c.from == 1 {
		return nil
	}
	c.exact = true
	if c.last != c.compacted {
		if err := c.propose(); err != nil {
			return err
		}
	}
	sub := int32(0)
	for _, change := range c.next.Changes {
		delete(c.keys, string(change.Key))
		c.keys[string(change.Key)] = true // also if it is deleted there
		sub = change.Sub + 1
	}
	view := c.follower.member.View()
	const page = 10_000
	for from := []byte{0}; ; {
		response, err := view.Range(&pb.RangeRequest{Key: from, RangeEnd: []byte{0}, Limit: page, KeysOnly: true})
		if err != nil {
			return err
		}
		for _, pair := range response.Pairs {
			key := state.DecodePair(pair).Key
			from = append(key[:len(key):len(key)], 0)
			if c.keys[string(key)] {
				continue
			}
			if err := c.add(&commandpb.FollowedChange{Revision: int64(c.compacted), Sub: sub, Key: key}); err != nil {
				return err
			}
			sub++
		}
		if !response.More {
			return nil
		}
	}
}

// Skip notes a revision without changes.
func (c *copying) Skip(to state.Revision) error {
	c.reached = max(c.reached, to)
	return nil
}

// Compact is called at the end.
func (c *copying) Compact(at state.Revision) error {
	c.reached = max(c.reached, at)
	return c.deleteMissing()
}

// AddLease adds a lease, with its whole TTL.
func (c *copying) AddLease(l state.Lease) error {
	c.next.Leases = append(c.next.Leases, &commandpb.FollowedLease{ID: int64(l.ID), TTL: max(1, l.Granted)})
	if c.bytes += changeBytes; c.bytes >= pieceBytes {
		return c.propose()
	}
	return nil
}

// SetUsers adds all users and roles.
func (p *pieces) SetUsers(enabled bool, revision uint64, users []state.User, roles []state.Role) error {
	all := &commandpb.FollowedUsers{Enabled: enabled, Revision: revision}
	for _, u := range users {
		encoded, err := proto.Marshal(u.Message())
		if err != nil {
			return err
		}
		all.Users = append(all.Users, encoded)
	}
	for _, r := range roles {
		encoded, err := proto.Marshal(r.Message())
		if err != nil {
			return err
		}
		all.Roles = append(all.Roles, encoded)
		if r.Guest {
			all.GuestRoles = append(all.GuestRoles, r.Name)
		}
	}
	p.next.Users = all
	return nil
}

// SetAdminRecords adds all administrative records.
func (p *pieces) SetAdminRecords(records []state.AdminRecord) error {
	for _, r := range records {
		m := &commandpb.AdminRecord{Kind: r.Kind, Name: []byte(r.Name), Value: []byte(r.Value)}
		p.next.Users.Records = append(p.next.Users.Records, m)
	}
	return nil
}
