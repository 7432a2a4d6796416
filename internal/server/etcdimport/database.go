package etcdimport

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/kvorum/kvorum/internal/backup/etcdfile"
	"github.com/kvorum/kvorum/internal/backup/etcdwal"
	"github.com/kvorum/kvorum/internal/server/storage/etcdsnapshot"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// A member that adopts a log executes its entries by kvorum's copy of etcd's rules. Those differ between etcd's
// releases, and a single wrong result shifts all later revisions. The owner of the log has etcd's own results in its
// database, so the adopter must pass through exactly the state of that database. Otherwise the owner converts.
//
// The database names the last entry that it contains. etcd 3.4 updates that index only with keys and users, so the
// database may also contain later changes of leases, alarms and the compacted revision. The adopter therefore compares
// a digest after that entry and each later one, until the digests match or a key changes. It then compares the keys.

// databasePath is where a swapped member describes etcd's database, with two JSON values: a databaseHead, and the
// keyHash of all keys. The second takes a while, during which the adopter applies entries and hashes its own keys.
const databasePath = "/swap/database"

type databaseHead struct {
	Index  uint64 `json:"index"` // The database contains the entries up to this one.
	Digest digest `json:"digest"`
}

// digest summarizes everything in a state but its keys.
type digest struct {
	Compacted int64  `json:"compacted"`
	Leases    string `json:"leases"`
	Users     string `json:"users"`
	Alarms    string `json:"alarms"`
}

// differences names the parts in which two digests differ.
func (d digest) differences(other digest) (parts []string) {
	for name, differs := range map[string]bool{
		"compacted revision": d.Compacted != other.Compacted, "leases": d.Leases != other.Leases,
		"users": d.Users != other.Users, "alarms": d.Alarms != other.Alarms,
	} {
		if differs {
			parts = append(parts, name)
		}
	}
	slices.Sort(parts)
	return parts
}

// SetUsers implements etcdsnapshot.UsersTarget. The users and roles must be sorted by name.
//
// It omits password hashes: each member of etcd 3.4 salts a password itself, and keeps that hash through upgrades. The
// revision shows whether a change of a password was executed.
func (d *digest) SetUsers(enabled bool, revision uint64, users []state.User, roles []state.Role) error {
	h := sha256.New()
	fmt.Fprintln(h, enabled, max(revision, 1))
	for _, u := range users {
		logsIn := !u.NoPassword && u.PasswordHash != ""
		fmt.Fprintf(h, "user %q %t %t %q\n", u.Name, u.NoPassword, logsIn, u.Roles)
	}
	for _, r := range roles {
		fmt.Fprintf(h, "role %q\n", r.Name)
		for _, p := range r.Permissions {
			fmt.Fprintf(h, "%q %q %d\n", p.Range.From, p.Range.To, p.Right)
		}
	}
	d.Users = fmt.Sprintf("%x", h.Sum(nil))
	return nil
}

// newDigest returns the digest of a state without users. leases maps their IDs to their granted TTLs.
func newDigest(compacted int64, leases map[int64]int64, alarms map[alarm]bool) digest {
	h := sha256.New()
	for _, id := range slices.Sorted(maps.Keys(leases)) {
		fmt.Fprintln(h, id, leases[id])
	}
	var names []string
	for a := range alarms {
		names = append(names, fmt.Sprintf("%d:%x", a.kind, a.member))
	}
	slices.Sort(names)
	d := digest{Compacted: max(compacted, 0), Leases: fmt.Sprintf("%x", h.Sum(nil)), Alarms: strings.Join(names, ",")}
	_ = d.SetUsers(false, 1, nil, nil) // never fails
	return d
}

// digest returns the digest of the committed state.
func (r *replay) digest() (digest, error) {
	v, leases := r.machine.View(), map[int64]int64{}
	for l := range v.Leases() {
		leases[int64(l.ID)] = l.Granted
	}
	d, users := newDigest(int64(v.Compacted), leases, r.alarms), v.Users()
	err := d.SetUsers(users.Enabled(), uint64(users.Revision()), users.Users(), users.Roles())
	return d, err
}

// digestOf returns the digest of a database with these alarms.
func digestOf(f *etcdfile.File, alarms map[alarm]bool) (digest, error) {
	compacted, err := f.Compacted()
	if err != nil {
		return digest{}, err
	}
	leases := map[int64]int64{}
	err = f.Pairs(etcdfile.LeaseBucket, func(_, value []byte) error {
		l, err := etcdfile.ParseLease(value)
		leases[l.ID] = l.TTL
		return err
	})
	if err != nil {
		return digest{}, err
	}
	d := newDigest(compacted, leases, alarms)
	err = etcdsnapshot.LoadUsers(f, &d)
	return d, err
}

// serveDatabase responds at databasePath.
func (s *source) serveDatabase(w http.ResponseWriter, r *http.Request) {
	// s.file reports the progress of a rehearsal, which may run meanwhile.
	untilCanceled := &etcdfile.Observed{From: s.database, Report: func(int64) error { return r.Context().Err() }}
	f, err := etcdfile.Open(untilCanceled, s.file.Size())
	head := databaseHead{Index: s.facts.applied}
	if err == nil {
		head.Digest, err = digestOf(f, s.facts.alarms)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	// The adopter notices if a value is missing.
	out := json.NewEncoder(w)
	if out.Encode(head) != nil || http.NewResponseController(w).Flush() != nil {
		return
	}
	if h, err := f.HashKV(0); err == nil {
		_ = out.Encode(keyHash{h.Revision, h.Compacted, h.Hash})
	}
}

// ownerDatabase is the database of the member whose log is adopted.
type ownerDatabase struct {
	databaseHead
	keys func() (keyHash, error) // waits for the hash of its keys
}

// fetchDatabase passes the description of another member's database to use. timeout limits the wait for its keys.
func fetchDatabase(ctx context.Context, peer peerClient, timeout time.Duration, use func(*ownerDatabase) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stalled := time.AfterFunc(entryTimeout, cancel)
	defer stalled.Stop()
	response, err := peer.get(ctx, databasePath, nil)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("the member cannot read its database: %s", response.Status)
	}
	body := json.NewDecoder(io.LimitReader(response.Body, responseBytesMax))
	db := &ownerDatabase{keys: func() (h keyHash, err error) {
		stalled.Reset(timeout)
		if err := body.Decode(&h); err != nil {
			return h, fmt.Errorf("receive the hash of the member's keys: %w", err)
		}
		return h, nil
	}}
	if err := body.Decode(&db.databaseHead); err != nil {
		return fmt.Errorf("receive the digest of the member's database: %w", err)
	}
	stalled.Stop()
	return use(db)
}

var errResultDiffers = errors.New("the result of the entries differs from the member's database")

// verify yields the entries that follow an index, which the caller applies to r. It yields an error unless r passes
// through the state of the database.
func (db *ownerDatabase) verify(r *replay, after uint64, entries iter.Seq2[etcdwal.Entry, error]) iter.Seq2[etcdwal.Entry, error] {
	return func(yield func(etcdwal.Entry, error) bool) {
		v := verification{db: db, replay: r}
		if err := v.reach(after); err != nil {
			yield(etcdwal.Entry{}, err)
			return
		}
		for e, err := range entries {
			if !yield(e, err) {
				return
			}
			if err := v.reach(e.Index); err != nil {
				yield(etcdwal.Entry{}, err)
				return
			}
		}
		if !v.matched {
			yield(etcdwal.Entry{}, v.mismatch())
		}
	}
}

// verification compares a replay with a database.
type verification struct {
	db     *ownerDatabase
	replay *replay

	matched   bool
	differing []string // the parts that differed in the last comparison

	// The replay at the last comparison. The revision is 0 before the first.
	revision        state.Revision
	changes, alarms int
}

// reach is called when the replay has applied the entries up to an index. It returns an error once no later state can
// match the database.
func (v *verification) reach(index uint64) error {
	r := v.replay
	unchanged := v.revision != 0 && v.changes == r.changes && v.alarms == len(r.alarms)
	if v.matched || index < v.db.Index || unchanged {
		return nil
	}
	if err := r.loader.Commit(); err != nil {
		return err
	}
	view := r.machine.View()
	if v.revision != 0 && v.revision != view.Revision {
		return v.mismatch()
	}
	v.revision, v.changes, v.alarms = view.Revision, r.changes, len(r.alarms)
	own, err := r.digest()
	if v.differing = own.differences(v.db.Digest); err != nil || len(v.differing) > 0 {
		return err
	}

	ours, err := r.markers.hash(view, view.Revision, view.Compacted)
	if err != nil {
		return err
	}
	theirs, err := v.db.keys()
	if err != nil {
		return err
	}
	if theirs.Revision != int64(view.Revision) || theirs.Sum != ours {
		v.differing = []string{"keys"}
		return v.mismatch()
	}
	v.matched = true
	return nil
}

func (v *verification) mismatch() error {
	return fmt.Errorf("%w at entry %d: %s", errResultDiffers, v.db.Index, strings.Join(v.differing, ", "))
}
