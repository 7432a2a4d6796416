package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/kvorum/kvorum/member"
	"github.com/kvorum/kvorum/server/bootstrap"
	"github.com/kvorum/kvorum/state"
)

// Remains is what the data directory of a stopped member knows.
type Remains struct {
	Dir string
	Err error // why the directory cannot be used; the other fields may not be set then

	Cluster, ID uint64
	Name        string
	PeerURLs    []string

	Index, Term uint64 // of the last entry in the log
	Commit      uint64 // the last entry that the member knew to be committed
	Revision    int64  // after the last entry
	Written     time.Time

	// Voters are those of each membership that may have decided about the last entries.
	Voters [][]uint64

	// Damage is what is wrong with the files. The other fields describe what can still be read, and
	// Missing what cannot. Holes is set if changes before the last one are among that.
	Damage  []error
	Missing []string
	Holes   bool
}

// ErrWitness is the Err of the directory of a witness. Nothing is missing without it.
var ErrWitness = errors.New("it belongs to a witness, which stores no keys")

// Examine reads the data directories of stopped members, and changes nothing in them.
func Examine(dirs []string) []Remains {
	var all []Remains
	for _, dir := range dirs {
		r := Remains{Dir: dir}
		r.Err = r.read(func(*state.Machine) error { return nil })
		all = append(all, r)
	}
	return all
}

// read sets all fields and passes the state after the last entry to use.
func (r *Remains) read(use func(*state.Machine) error) (err error) {
	return r.salvage(func(s *member.Stopped) error {
		view := s.View()
		if view.Follow().Copying {
			return errors.New("the copy of the cluster that it follows is incomplete")
		}
		own, _ := view.Member(state.MemberID(r.ID))
		r.Name, r.PeerURLs, r.Revision = own.Name, own.PeerURLs, int64(view.Revision)
		r.Index, r.Term, r.Commit = s.Log.Index, s.Log.Term, s.Log.Commit
		r.Voters = nil
		for _, m := range s.Log.Memberships {
			r.Voters = append(r.Voters, m.GetVoters())
		}
		return use(s.Machine)
	})
}

// lastWrite returns when a log was changed last.
func lastWrite(dir string) (last time.Time, err error) {
	entries, err := os.ReadDir(dir)
	if err == nil && len(entries) == 0 {
		err = fmt.Errorf("%s is empty", dir)
	}
	for _, e := range entries {
		info, infoErr := e.Info()
		if infoErr != nil {
			return last, infoErr
		}
		if info.ModTime().After(last) {
			last = info.ModTime()
		}
	}
	return last, err
}

// Best returns the remains with the newest data. They contain everything that the others know
// to be committed, by the same rule by which members elect a leader. Remains with holes are
// chosen only if there are no others.
func Best(all []Remains) (best Remains, err error) {
	for _, r := range all {
		switch {
		case r.Err != nil:
		case best.Dir == "":
			best = r
		case r.Cluster != best.Cluster:
			return best, fmt.Errorf("%s and %s belong to different clusters: name the directories of one", best.Dir, r.Dir)
		case r.Holes != best.Holes:
			if best.Holes {
				best = r
			}
		case cmp.Or(cmp.Compare(r.Term, best.Term), cmp.Compare(r.Index, best.Index)) > 0:
			best = r
		}
	}
	if best.Dir == "" {
		return best, errors.New("no directory can be used")
	}
	return best, nil
}

// Complete reports whether best, the newest of all, contains every change that was
// acknowledged. That is certain if no quorum consists of other members only.
func Complete(best Remains, all []Remains) bool {
	return !best.Holes && !slices.ContainsFunc(best.Voters, func(voters []uint64) bool {
		missing := slices.DeleteFunc(slices.Clone(voters), func(id uint64) bool {
			return slices.ContainsFunc(all, func(r Remains) bool {
				return r.Err == nil && r.ID == id && len(r.Missing) == 0
			})
		})
		return len(missing) > len(voters)/2
	})
}

// RecoverOptions have no defaults.
type RecoverOptions struct {
	From    string // data directory of a stopped member
	DataDir string // the new one; must be empty or not exist

	// BumpRevision is as in ArchiveOptions.
	BumpRevision uint64

	// Progress receives how much of a step is done, from time to time.
	Progress func(step string, done, total int64)
}

// Recover makes the data directory of a cluster of one from that of a stopped member, in which
// it changes nothing.
func Recover(ctx context.Context, o RecoverOptions) error {
	from := Remains{Dir: o.From}
	return from.read(func(m *state.Machine) error {
		id := bootstrap.NewIdentity()
		return bootstrap.Fill(o.DataDir, id, func(_ *state.Machine, l *state.Loader) error {
			if err := o.copy(ctx, m, l, from.Written); err != nil {
				return err
			}
			if o.BumpRevision > 0 {
				if err := l.Compact(l.Revision() + state.Revision(o.BumpRevision)); err != nil {
					return err
				}
			}
			return l.Finish(onlyMember(id))
		})
	})
}

// copy copies keys with their history, leases, users, roles and administrative records.
func (o *RecoverOptions) copy(ctx context.Context, from *state.Machine, to *state.Loader, written time.Time) error {
	s, err := from.Snapshot()
	if err != nil {
		return err
	}
	defer s.Close()
	users, err := s.Users()
	if err != nil {
		return err
	}
	if err := to.SetUsers(users.Enabled(), uint64(users.Revision()), users.Users(), users.Roles()); err != nil {
		return err
	}
	if err := to.SetAdminRecords(users.AllRecords()); err != nil {
		return err
	}
	var failed error
	err = s.Leases(func(x state.Lease) bool {
		failed = to.AddLease(x)
		return failed == nil
	})
	if err = cmp.Or(failed, err); err != nil {
		return err
	}
	err = s.Records(func(r *state.Record) bool {
		if r.Revision%1024 == 0 {
			o.Progress("Copying", int64(r.Revision), int64(s.Revision))
			failed = ctx.Err()
		}
		if failed == nil {
			failed = to.Add(r)
		}
		return failed == nil
	})
	if err = cmp.Or(failed, err); err != nil {
		return err
	}
	if err := copyHistory(s, to, written); err != nil {
		return err
	}
	if err := to.Skip(s.Revision); err != nil {
		return err
	}
	if err := to.Continue(s.Lineage); err != nil || s.Compacted < 0 {
		return err
	}
	return to.Compact(s.Compacted)
}

// copyHistory copies when and by whom revisions were made. written is when the last one was.
func copyHistory(s *state.Snapshot, to *state.Loader, written time.Time) error {
	var failed error
	newest := int64(0)
	err := s.Times(0, func(until state.Revision, time int64) bool {
		newest = time
		failed = to.SetTime(until, time)
		return failed == nil
	})
	if err = cmp.Or(failed, err); err != nil {
		return err
	}
	err = s.Authors(0, func(since state.Revision, a state.Author) bool {
		failed = to.SetAuthor(since, a)
		return failed == nil
	})
	if err = cmp.Or(failed, err); err != nil {
		return err
	}
	return to.SetTime(s.Revision, max(newest, written.UnixMilli()))
}

// onlyMember returns the first state of a cluster of one. The first start corrects the name and
// the address of the member.
func onlyMember(id bootstrap.Identity) state.Genesis {
	return member.Genesis(id.Cluster, []state.Member{{ID: state.MemberID(id.Member), PeerURLs: []string{"http://localhost:2380"}}})
}
