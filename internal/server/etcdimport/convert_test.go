package etcdimport

import (
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/server/bootstrap"
	"github.com/kvorum/kvorum/internal/system/datadir"
	"github.com/kvorum/kvorum/internal/system/fileio"
)

// UnpackCluster returns a directory with four data directories of etcd 3.4.
//
// m1, m2 and m3 are those of a cluster with the peer URLs http://127.0.0.1:2712N. m1 was stopped when the key "key" was
// "early". Then a learner was added, a second one was rejected, the key became "last" at revision 10, and the others
// were killed. "restored" is from a snapshot of that cluster, for one member that has never run.
func UnpackCluster(t testing.TB) string {
	dir, _ := unpack(t, "cluster34.tar.gz")
	return dir
}

// UnpackTakeover returns the cluster of UnpackCluster as a commit has left it, when m1 and m2 were killed during the
// takeover.
func UnpackTakeover(t testing.TB, commit string) string {
	dir, _ := unpack(t, "takeover-"+commit+".tar.gz")
	return dir
}

func convertOptions(dir string) ConvertOptions {
	return ConvertOptions{Settings: &config.Server{DataDir: dir}, Logger: slog.New(slog.DiscardHandler)}
}

func TestConvert_KeepsTheMemberAndItsData(t *testing.T) {
	for _, version := range []string{"34", "37"} {
		dir, want := unpack(t, "etcd"+version+".tar.gz")
		before := Examine(t.Context(), options(t, dir))
		must(t, Convert(t.Context(), convertOptions(dir)))

		got := contentsOf(t, datadir.Find(dir))
		if want.AuthRevision == 0 {
			want.AuthEnabled, want.AuthRevision = got.AuthEnabled, got.AuthRevision
		}
		if d := cmp.Diff(want, got); d != "" {
			t.Errorf("-etcd +converted:\n%s", d)
		}
		if id, err := bootstrap.ReadIdentity(dir); err != nil || id.Cluster != before.Cluster || id.Member != before.ID {
			t.Errorf("got %+v, %v; want member %x of %x", id, err, before.ID, before.Cluster)
		}
		if kept := Examine(t.Context(), options(t, datadir.SetAside(dir)[0])); kept.Err != nil || kept.Index != before.Index {
			t.Errorf("the files of etcd end at entry %d, want %d: %v", kept.Index, before.Index, kept.Err)
		}
	}
}

func TestConvert_LeavesDamagedDataToEtcd(t *testing.T) {
	dir, _ := unpack(t, "etcd35.tar.gz")
	damagePages(t, dir)
	if err := Convert(t.Context(), convertOptions(dir)); err == nil || !strings.Contains(err.Error(), "the file is damaged") {
		t.Errorf("got %v", err)
	}
	left, _ := filepath.Glob(dir + "/member/*")
	fences, _ := filepath.Glob(dir + "/member/wal/ffff*")
	if len(left) != 3 || len(fences) > 0 { // snap, wal and LOCK
		t.Errorf("the directory has %v and %v", left, fences)
	}
	if _, err := Check(t.Context(), options(t, dir)); err == nil {
		t.Error("Check accepts it")
	}
}

func TestOpen_ReadsTheMembers(t *testing.T) {
	cluster := UnpackCluster(t)
	for name, want := range map[string][]string{
		"m1":       {"m1", "m2", "m3"},
		"m2":       {"", "m1", "m2", "m3"},
		"restored": {""}, // its database has the members of the former cluster
	} {
		s, err := open(t.Context(), options(t, filepath.Join(cluster, name)))
		must(t, err)
		var names []string
		for _, m := range s.members.list() {
			names = append(names, m.Name)
			if len(m.PeerURLs) != 1 || m.IsLearner != (m.ID == 0xd8540c228cc001e4) {
				t.Errorf("%s lists %+v", name, m)
			}
		}
		slices.Sort(names)
		if !slices.Equal(names, want) || s.isOnlyVoter() != (len(want) == 1) {
			t.Errorf("%s lists %q with the voters %x, want %q", name, names, s.members.voters, want)
		}
		s.close()
	}
}

func TestCheck_ReadsARunningMember(t *testing.T) {
	dir := filepath.Join(UnpackCluster(t), "m2")
	for _, running := range []bool{false, true} {
		if running {
			logs, _ := filepath.Glob(dir + "/member/wal/*.wal")
			f, err := os.OpenFile(logs[0], os.O_RDWR, 0)
			must(t, err)
			defer f.Close()
			must(t, fileio.Lock(f))
		}
		c, err := Check(t.Context(), options(t, dir))
		if err != nil || c.Running != running || c.Member != "m2" || c.Voters != 3 || c.Learners != 1 ||
			c.NeededBytes <= 2*c.DatabaseBytes {
			t.Errorf("got %+v, %v", c, err)
		}
	}
}

func FuzzParseMemberChange(f *testing.F) {
	f.Add([]byte("\x10\x03\x18\x07\x22\x12{\"isLearner\":true}"))
	f.Add([]byte("\x10\x01\x18\x07"))
	f.Fuzz(func(t *testing.T, entry []byte) {
		c, err := parseMemberChange(entry)
		if err != nil {
			return
		}
		m := membership{all: map[uint64]etcdMember{7: {ID: 7}}, removed: map[uint64]bool{}}
		m.change(c)
		for id, one := range m.all {
			if one.ID != id || m.removed[id] {
				t.Errorf("member %x is %+v", id, one)
			}
		}
	})
}
