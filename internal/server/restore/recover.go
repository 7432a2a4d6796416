package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/server/bootstrap"
	"github.com/kvorum/kvorum/internal/server/consensus/member"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/datadir"
)

// Remains describes the content of a stopped member's data directory.
type Remains struct {
	Dir string
	Err error // why the directory cannot be used; the other fields may not be set then

	Cluster, ID uint64
	Name        string
	PeerURLs    []string
	ReadReplica bool
	Others      []state.Member // the other members of its cluster

	Index, Term uint64 // position of the last entry in the log
	Commit      uint64 // the last entry that the member knew to be committed
	Revision    int64  // revision after applying the last entry
	Written     time.Time

	// Voters lists the voter IDs of each membership that may have committed the last entries.
	Voters [][]uint64

	// Damage lists the errors found in the files, and Missing describes the data that cannot be read. Holes is set if
	// changes before the last readable change are missing. The other fields describe only the readable data.
	Damage  []error
	Missing []string
	Holes   bool

	// Doubt says why the directory may lack changes that its member has acknowledged, as a clause for a message, or is
	// "".
	Doubt string

	History lineage.Lineage // zero for etcd, and for versions up to 0.2.0
	Sample  Sample
	runs    map[uint64]lineage.Run // the latest recorded run of each member
}

// ErrWitness is the Remains.Err of a witness's directory. It does not indicate data loss.
var ErrWitness = errors.New("it belongs to a witness, which stores no keys")

// Examine reads the data directories of stopped members, and changes nothing in them. If a directory has only data
// that was set aside, Dir of the result is the subdirectory with that data.
func Examine(dirs []string) []Remains {
	var all []Remains
	for _, dir := range dirs {
		r := Remains{Dir: newestData(dir)}
		r.Err = r.read(r.takeSample)
		if kept := datadir.SetAside(r.Dir); r.Err != nil && !errors.Is(r.Err, ErrWitness) && len(kept) > 0 {
			r.Err = fmt.Errorf("%w; its earlier data is in %s", r.Err, kept[len(kept)-1])
		}
		all = append(all, r)
	}
	return all
}

// newestData returns dir, unless it has no data and a subdirectory has the data that was set aside.
func newestData(dir string) string {
	dir = datadir.Find(dir)
	for _, candidate := range slices.Backward(append(datadir.SetAside(dir), dir)) {
		for _, name := range []string{datadir.Table, datadir.Log} {
			entries, _ := os.ReadDir(filepath.Join(candidate, name)) // an error is reported when dir is read
			if slices.ContainsFunc(entries, func(e os.DirEntry) bool { return e.Type().IsRegular() }) {
				return candidate
			}
		}
	}
	return dir
}

// takeSample sets Sample, unless the data is damaged.
func (r *Remains) takeSample(m *state.Machine) error {
	if len(r.Missing) > 0 {
		return nil
	}
	s, err := m.Snapshot()
	if err != nil {
		return err
	}
	defer s.Close()
	r.Sample = Sample{Sums: map[int64]uint32{}}
	alone := !slices.ContainsFunc(r.Voters, func(v []uint64) bool { return !slices.Equal(v, []uint64{r.ID}) })
	if r.Commit >= r.Index || alone {
		r.Sample.Committed = r.Revision
	}
	return s.Changes(max(s.Compacted, s.Revision-SampleMax, 0), func(x *state.Record) bool {
		sum := crc32.Update(r.Sample.Sums[int64(x.Revision)], crc32.IEEETable, x.Key)
		r.Sample.Sums[int64(x.Revision)] = crc32.Update(sum, crc32.IEEETable, x.Value)
		return true
	})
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
		r.ReadReplica = own.Replica
		r.Others = slices.DeleteFunc(slices.Clone(view.Members()), func(m state.Member) bool { return m.ID == own.ID })
		r.Index, r.Term, r.Commit = s.Log.Index, s.Log.Term, s.Log.Commit
		r.History, r.Doubt, r.runs = s.Copy().Lineage, datadir.WhyIncomplete(r.Dir), map[uint64]lineage.Run{}
		for _, run := range view.Runs() {
			r.runs[uint64(run.Member)] = lineage.Run{Incarnation: run.Incarnation, Token: run.Token}
		}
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

// RecoverOptions have no defaults.
type RecoverOptions struct {
	From    string // data directory of a stopped member
	DataDir string // the new data directory; must be empty or not exist

	// BumpRevision and Now are as in ArchiveOptions.
	BumpRevision uint64
	Now          time.Time

	// Progress receives how much of a step is done, from time to time.
	Progress func(step string, done, total int64)
}

// Recover creates the data directory of a single-member cluster from a stopped member's directory, which it only reads.
func Recover(ctx context.Context, o RecoverOptions) error {
	from := Remains{Dir: newestData(o.From)}
	withCA := []string{from.Dir}
	if datadir.IsEarlierContent(filepath.Base(from.Dir)) { // a rejoin leaves the CA in place
		withCA = append(withCA, filepath.Dir(filepath.Clean(from.Dir)))
	}
	return from.read(func(m *state.Machine) error {
		id := bootstrap.NewIdentity()
		return bootstrap.Fill(o.DataDir, id, func(_ *state.Machine, l *state.Loader) error {
			if err := keepCA(o.DataDir, withCA...); err != nil {
				return err
			}
			if err := o.copy(ctx, m, l, from); err != nil {
				return err
			}
			if err := continueAfterLoss(l, 0, o.BumpRevision, o.Now); err != nil {
				return err
			}
			return finish(l, onlyMember(id), true, m.View().Format)
		})
	})
}

// copy copies keys with their history, leases, users, roles and administrative records.
func (o *RecoverOptions) copy(ctx context.Context, from *state.Machine, to *state.Loader, r Remains) error {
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
	if err := copyHistory(s, to, r.Written); err != nil {
		return err
	}
	if err := to.Skip(s.Revision); err != nil {
		return err
	}
	if err := to.Continue(r.History); err != nil || s.Compacted < 0 {
		return err
	}
	return to.Compact(s.Compacted)
}

// copyHistory copies the times and authors of revisions. written is used as the time of the last revision.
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
