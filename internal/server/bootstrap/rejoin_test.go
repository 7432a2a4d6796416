package bootstrap

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/server/consensus/member"
	"github.com/kvorum/kvorum/internal/system/datadir"
)

func writeFiles(t *testing.T, names ...string) {
	t.Helper()
	for _, name := range names {
		if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, []byte("content"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

func TestRejoin_SetsDataAsideOnceAndDeletesNothing(t *testing.T) {
	dir, walDir, log := t.TempDir(), t.TempDir(), slog.New(slog.DiscardHandler)
	writeFiles(t, dir+"/identity.json", dir+"/table/a", dir+"/tls/ca.crt", dir+"/"+stoppedName, walDir+"/1.wal")
	if err := Prepare(&config.Server{DataDir: dir}, log); err == nil || !strings.Contains(err.Error(), stoppedName) {
		t.Errorf("a directory that was stopped starts: %v", err)
	}
	kept, err := RequestRejoin(dir, []string{"m2:2380"}, "")
	if err != nil {
		t.Fatal(err)
	}
	for start := range 3 {
		s := &config.Server{DataDir: dir, WALDir: walDir}
		if err := Prepare(s, log); err != nil || !slices.Equal(s.Join, []string{"m2:2380"}) {
			t.Fatal(s.Join, err)
		}
		d, err := OpenDataDir(dir) // although the old identity is damaged
		if err != nil {
			t.Fatal(err)
		}
		if start == 0 { // no quorum responds
			d.Close()
			if isDir(kept) || !strings.Contains(quorumAdvice(dir), "`kvorum recover "+dir+"`") {
				t.Fatalf("the data has moved before a quorum has agreed: %s", quorumAdvice(dir))
			}
			continue
		}
		if err := errors.Join(d.Adopt(Options{Settings: s, Logger: log}, NewIdentity()), d.Close()); err != nil {
			t.Fatal(err)
		}
		writeFiles(t, dir+"/table/new") // by a start that fails
	}
	for _, name := range []string{
		kept + "/identity.json", kept + "/table/a", dir + "/tls/ca.crt", dir + "/table/new",
		filepath.Join(walDir, filepath.Base(kept), "1.wal"),
	} {
		if _, err := os.Stat(name); err != nil {
			t.Error(err)
		}
	}
}

// A move that has begun had the consent of the cluster. It must end even if the quorum is lost by now.
func TestRejoin_CompletesAnInterruptedMove(t *testing.T) {
	dir := t.TempDir()
	kept, err := RequestRejoin(dir, []string{"m2:2380"}, "")
	writeFiles(t, dir+"/identity.json", dir+"/wal/1.wal", kept+"/table/a")
	if err := errors.Join(err, Prepare(&config.Server{DataDir: dir}, slog.New(slog.DiscardHandler))); err != nil {
		t.Fatal(err)
	}
	if advice := quorumAdvice(dir); !isDir(kept+"/wal") || !strings.Contains(advice, "`kvorum recover "+kept+"`") {
		t.Errorf("the data is split, or the advice is wrong: %s", advice)
	}
}

func TestLock_NamesOnlyItsHolder(t *testing.T) {
	if !isDir("/proc/self/fd") {
		t.Skip("no /proc")
	}
	lock, own := filepath.Join(t.TempDir(), lockName), strconv.Itoa(os.Getpid())
	f, err := os.Create(lock)
	if err != nil {
		t.Fatal(err)
	}
	if got := describeProcess(own, lock); !strings.HasPrefix(got, own+" (") {
		t.Errorf("the holder is %q", got)
	}
	f.Close()
	if describeProcess(own, lock) != own+" of another container or machine" {
		t.Errorf("a process with the same ID is %q", describeProcess(own, lock))
	}
}

func TestRemedy_RecordsOnlyWhatIsProved(t *testing.T) {
	for _, tt := range []struct {
		failure        member.Accident
		state          string
		starts, rejoin bool
	}{
		{member.LostData, "new", false, false}, {member.LostData, "auto", true, true}, {member.Cloned, "auto", false, false},
		{member.SecondCluster, "new", false, false}, {member.Outvoted, "auto", true, false}, {member.Dropped, "new", true, false},
		{member.Ahead, "auto", false, false},
	} {
		d := &DataDir{Path: t.TempDir()}
		s := &config.Server{DataDir: d.Path, InitialClusterState: tt.state, Join: []string{"a:1", "b:1"}}
		stopped := d.Remedy(s, &member.AccidentError{Accident: tt.failure, PeerURLs: []string{"http://b:1"}})
		if strings.Contains(stopped.Error(), RejoinCommand(d.Path, []string{"http://b:1"})) == tt.rejoin {
			t.Errorf("%+v: %v", tt, stopped)
		}
		if err := Prepare(s, slog.New(slog.DiscardHandler)); (err == nil) != tt.starts || rejoins(d.Path) != tt.rejoin {
			t.Errorf("%+v: %v, rejoins: %v", tt, err, rejoins(d.Path))
		}
	}
}

func TestEtcdLayout_RejectsAVolumeThatWouldStayEmpty(t *testing.T) {
	var log strings.Builder
	dir := t.TempDir()
	check := func() error { return checkEtcdLayout(dir, slog.New(slog.NewTextHandler(&log, nil))) }
	if err := check(); err != nil || log.Len() > 0 {
		t.Fatal(err, log.String())
	}
	if err := os.Symlink(t.TempDir(), filepath.Join(dir, datadir.Member)); err != nil {
		t.Skip(err)
	}
	if err := check(); err == nil || !strings.Contains(err.Error(), "--data-dir="+filepath.Join(dir, datadir.Member)) {
		t.Errorf("a new member: %v", err)
	}
	writeFiles(t, filepath.Join(dir, datadir.Identity))
	if err := check(); err != nil || !strings.Contains(log.String(), "have no effect") {
		t.Errorf("a member with data: %v, %s", err, log.String())
	}
}

func FuzzReadRejoin(f *testing.F) {
	f.Add(`{"join":["a:1"],"kept":"replaced-1"}`)
	f.Add(`{"join":["a:1"],"kept":"replaced-/../.."}`)
	dir := f.TempDir()
	f.Fuzz(func(t *testing.T, text string) {
		if err := os.WriteFile(filepath.Join(dir, rejoinName), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if r, err := readRejoin(dir); err == nil && filepath.Dir(filepath.Join(dir, r.Kept)) != dir {
			t.Errorf("the data would be moved to %s", r.Kept)
		}
	})
}
