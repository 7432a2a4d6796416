// Package etcdimport reads the data directory of a stopped etcd member of version 3.4 to 3.7.
// Run imports it into a new directory, and changes nothing in it. Convert replaces it in
// place, so that the member and its cluster continue.
//
// A member has its data in up to three places: a database, a log with the requests that the
// database does not contain yet, and, in old versions, the store of the v2 API. The database
// is loaded first, then the requests are applied to it.
//
//	EI1: Run, Check and Examine change nothing in etcd's data directory.
//	EI2: Convert never deletes etcd's database or log; it sets them aside for a rollback.
//	EI3: Convert fences etcd before it moves any of etcd's files.
package etcdimport

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math"
	"os"
	"path/filepath"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/backup/etcdfile"
	"github.com/kvorum/kvorum/internal/backup/etcdwal"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/server/bootstrap"
	"github.com/kvorum/kvorum/internal/server/consensus/member"
	"github.com/kvorum/kvorum/internal/server/storage/etcdsnapshot"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/datadir"
	"github.com/kvorum/kvorum/internal/system/fileio"
)

// Options configures an import. Progress is required.
type Options struct {
	From string // the data directory of etcd
	To   string // the new data directory

	// WAL is the directory of etcd's log. Default: member/wal within From.
	WAL string

	// HoldFormat writes a data format that earlier versions can read. See state.Loader.HoldFormat.
	HoldFormat bool

	// Progress receives how much of a step is done, from time to time.
	Progress func(step string, done, total int64)

	peek bool // etcd may be running, so no file is locked
}

func (o Options) logDir() string {
	return cmp.Or(o.WAL, filepath.Join(o.From, datadir.Member, datadir.Log))
}

// Summary says what was imported.
type Summary struct {
	Version  string // etcd's cluster version, without the patch level
	Member   string // the member's name
	Members  int
	Revision state.Revision

	Keys, Leases, Users int
	Authentication      bool

	Requests    int    // number of requests applied from the log after the database was loaded
	LastEntry   uint64 // index of the last log entry
	LastTerm    uint64 // term of the last log entry
	Incomplete  bool   // a crash has interrupted the last write to the log
	LogTooShort bool   // the log ends before the database, so its end is lost

	V2Nodes     int      // files and directories of the v2 API
	V2Conflicts []string // paths that were not imported because a v3 key is in their place
	Alarms      []string // alarms that were active in etcd; they are not imported

	// V2Authentication is set if the v2 API required passwords. Its users are not imported.
	V2Authentication bool
}

// source is what is read from etcd.
type source struct {
	log      *etcdwal.Log
	database *os.File
	file     *etcdfile.File
	facts    facts
	members  *membership
}

// facts is the metadata in etcd's database.
type facts struct {
	applied uint64 // index of the last entry in the database
	version string
	alarms  map[alarm]bool
	members []etcdMember
}

// Run imports a directory. The result is a cluster of one member.
func Run(ctx context.Context, o Options) (summary Summary, err error) {
	s, err := open(ctx, o)
	if err != nil {
		return summary, err
	}
	defer s.close()
	id := bootstrap.NewIdentity()
	err = bootstrap.Fill(o.To, id, func(m *state.Machine, l *state.Loader) error {
		if o.HoldFormat {
			l.HoldFormat()
		}
		own := s.member()
		own.ID, own.IsLearner = id.Member, false
		summary, err = s.importAll(ctx, o, genesis(id.Cluster, []etcdMember{own}), m, l)
		return err
	})
	return summary, err
}

// open opens the log and the database.
func open(ctx context.Context, o Options) (_ *source, err error) {
	snap := snapDir(o.From)
	if datadir.IsMarked(filepath.Dir(snap)) {
		return nil, fmt.Errorf("%s is not the data directory of an etcd server: it has the data of kvorum", o.From)
	}
	if _, err := os.Stat(snap); err != nil {
		hint := ""
		if below, _ := filepath.Glob(snapDir(filepath.Join(o.From, "*"))); len(below) > 0 {
			hint = ": did you mean " + filepath.Dir(filepath.Dir(below[0])) + "?"
		}
		return nil, fmt.Errorf("%s is not the data directory of an etcd server: %w%s", o.From, err, hint)
	}
	s := new(source)
	defer func() {
		if err != nil {
			s.close()
		}
	}()
	openLog := etcdwal.Open
	if o.peek {
		openLog = etcdwal.Peek
	}
	s.log, err = openLog(o.logDir(), func(read, total int64) error {
		o.Progress("Checking the log", read, total)
		return ctx.Err()
	})
	if errors.Is(err, fs.ErrNotExist) && o.WAL == "" {
		return nil, fmt.Errorf("%w: add the --wal-dir of etcd, if it had one", err)
	}
	if err != nil {
		return nil, err
	}
	if err := s.openDatabase(ctx, o, filepath.Join(snap, "db")); err != nil {
		return nil, err
	}
	// A member that was far behind has received a newer database, but may not have put it
	// in place before it was stopped.
	if index := s.log.Snapshot(); index > s.facts.applied {
		s.database.Close()
		if err := s.openDatabase(ctx, o, filepath.Join(snap, fmt.Sprintf("%016x.snap.db", index))); err != nil {
			return nil, fmt.Errorf("the database ends at entry %d of the log, and the one that was to replace it is missing: %w", s.facts.applied, err)
		}
	}
	if s.members, err = s.readMembership(snap); err != nil {
		return nil, err
	}
	return s, nil
}

// snapDir returns the directory with etcd's database and its snapshots.
func snapDir(dataDir string) string { return filepath.Join(dataDir, datadir.Member, datadir.Snap) }

func (s *source) close() {
	if s.log != nil {
		s.log.Close()
	}
	if s.database != nil {
		s.database.Close()
	}
}

func (s *source) openDatabase(ctx context.Context, o Options, name string) (err error) {
	if s.database, err = os.Open(name); err != nil {
		return err
	}
	// etcd locks its database. The lock is kept, so that etcd does not start meanwhile.
	if !o.peek && errors.Is(fileio.LockDatabaseShared(s.database), fileio.ErrLocked) {
		return fmt.Errorf("%s: %w", name, etcdwal.ErrInUse)
	}
	info, err := s.database.Stat()
	if err != nil {
		return err
	}
	from := &etcdfile.Observed{From: s.database, Report: func(read int64) error {
		o.Progress("Loading the database", min(read, info.Size()), info.Size())
		return ctx.Err()
	}}
	if s.file, err = etcdfile.Open(from, info.Size()); err == nil {
		s.facts, err = readFacts(s.file)
	}
	if err != nil {
		return fmt.Errorf("read %s: %w", name, err)
	}
	return nil
}

func readFacts(f *etcdfile.File) (all facts, err error) {
	all.alarms = map[alarm]bool{}
	for bucket, visit := range map[string]func(key, value []byte) error{
		etcdfile.MetaBucket: func(key, value []byte) error {
			if string(key) == string(etcdfile.ConsistentIndex) && len(value) == 8 {
				all.applied = binary.BigEndian.Uint64(value)
			}
			return nil
		},
		"cluster": func(key, value []byte) error {
			if string(key) == "clusterVersion" {
				all.version = string(value)
			}
			return nil
		},
		"alarm": func(key, _ []byte) error {
			var a pb.AlarmMember
			if err := proto.Unmarshal(key, &a); err != nil {
				return err
			}
			all.alarms[alarm{a.Alarm, a.MemberID}] = true
			return nil
		},
		"members": func(_, value []byte) error {
			var m etcdMember
			if err := json.Unmarshal(value, &m); err != nil {
				return err
			}
			all.members = append(all.members, m)
			return nil
		},
	} {
		if err := f.Pairs(bucket, visit); err != nil {
			return all, err
		}
	}
	return all, nil
}

// importAll loads the database, the whole log and the store of the v2 API.
//
// That includes entries that are not known to be committed. A single member has committed all that it has written. In
// a cluster, a client may have received a response before this member recorded the commit.
func (s *source) importAll(
	ctx context.Context, o Options, first state.Genesis, machine *state.Machine, loader *state.Loader,
) (Summary, error) {
	r, err := s.load(ctx, o, s.log.Last(), machine, loader)
	if err != nil {
		return Summary{}, err
	}
	defer r.v2.close()
	_, authenticates, err := r.v2.describe()
	if err != nil {
		return Summary{}, err
	}
	nodes, conflicts, err := r.v2.copyTo(loader)
	if err != nil {
		return Summary{}, err
	}
	summary, err := s.finish(r, first)
	summary.V2Nodes, summary.V2Conflicts, summary.V2Authentication = nodes, conflicts, authenticates
	return summary, err
}

// load loads the database, and applies the log up to an index. The caller must close the v2 store of the result.
func (s *source) load(
	ctx context.Context, o Options, last uint64, machine *state.Machine, loader *state.Loader,
) (*replay, error) {
	if err := etcdsnapshot.Load(ctx, s.file, loader); err != nil {
		return nil, fmt.Errorf("read %s: %w", s.database.Name(), err)
	}
	permissions, err := readPermissions(s.file)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", s.database.Name(), err)
	}
	r := &replay{machine: machine, loader: loader, permissions: permissions}
	if err := r.readUsers(); err != nil {
		return nil, err
	}
	r.compacted = int64(machine.View().Compacted)
	return r, s.replay(ctx, o, r, last)
}

// finish writes the first state of the cluster.
func (s *source) finish(r *replay, first state.Genesis) (summary Summary, err error) {
	if err := r.loader.Finish(first); err != nil {
		return summary, err
	}
	view := r.machine.View()
	keys, err := view.Range(&pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, CountOnly: true})
	if err != nil {
		return summary, err
	}
	summary = Summary{
		Version: strings.TrimSuffix(s.facts.version, ".0"), Member: s.member().Name, Members: len(s.members.all),
		Revision: view.Revision, Keys: int(keys.Count),
		Users: len(view.Users().Users()), Authentication: view.Users().Enabled(),
		Requests: r.changes, LastEntry: s.log.Last(), LastTerm: s.log.LastTerm(),
		Incomplete: s.log.Incomplete, LogTooShort: s.lostEntries(),
	}
	for range view.Leases() {
		summary.Leases++
	}
	for a := range r.alarms {
		summary.Alarms = append(summary.Alarms, a.kind.String())
	}
	return summary, nil
}

// member returns the member itself, or the zero value if it is not in its own membership.
func (s *source) member() etcdMember { return s.members.all[s.log.Member] }

// committed returns the index of the last entry in the log that is known to be committed.
func (s *source) committed() uint64 { return min(max(s.log.Commit, s.facts.applied), s.log.Last()) }

func (s *source) position(index uint64) lineage.EtcdPosition {
	return lineage.EtcdPosition{Term: s.log.TermAt(index), Index: index}
}

// lostEntries reports whether the log ends before the database, so that it may lack acknowledged entries.
func (s *source) lostEntries() bool { return s.log.Last() < s.facts.applied }

// genesis returns the first state of a cluster with these members.
func genesis(cluster uint64, members []etcdMember) state.Genesis {
	var all []state.Member
	for _, m := range members {
		all = append(all, m.state())
	}
	return member.Genesis(cluster, all)
}

// replay opens the v2 store of r, and applies the entries up to an index that it or the database lacks.
func (s *source) replay(ctx context.Context, o Options, r *replay, last uint64) (err error) {
	r.alarms, r.after, r.version = maps.Clone(s.facts.alarms), s.facts.applied, parseVersion(s.facts.version)
	r.enforceAlarms()
	if r.v2, err = openV2Store(snapDir(o.From), s.log.Last()); err != nil {
		return err
	}
	first := min(r.after, r.v2.after)
	if first+1 < s.log.First() {
		r.v2.after, first = math.MaxUint64, r.after // there is no v2 store: etcd 3.7 keeps no snapshot of it
	}
	if err := r.entries(ctx, o, s.log.EntriesBeside(r.after, first, last), first, last); err != nil {
		return errors.Join(err, r.v2.close())
	}
	return nil
}

// version is the minor number of etcd's cluster version, or 0 if that is unknown.
type version int

func parseVersion(text string) (v version) {
	_, _ = fmt.Sscanf(text, "3.%d", &v)
	return v
}

// before reports whether the version is known to be older than 3.minor.
func (v version) before(minor version) bool { return v != 0 && v < minor }
