package bootstrap

import (
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/server/startup"
)

// startDirectory creates a data directory with the properties that the words name.
func startDirectory(t *testing.T, words []string) string {
	dir := t.TempDir()
	has := func(word string) bool { return slices.Contains(words, word) }
	id := Identity{
		Started: has("started"), Restored: has("restored"), Removed: has("removed"), Forced: has("forced"),
		Witness: has("witness"), Replica: has("replica"), Unfinished: has("unfinished"),
	}
	if id != (Identity{}) || has("identity") {
		id.Cluster, id.Member = 1, 2
		must(t, (&DataDir{Path: dir}).SaveIdentity(id))
	}
	if has("rejoin") {
		must(t, rejoinRequest{Join: []string{"m2:2380"}, Kept: "replaced-1", Emptied: has("emptied")}.save(dir))
	}
	for word, name := range map[string]string{
		"etcd": "member/snap/db", "stopped": stoppedName, "damaged": "identity.json", "table": "table/1",
		"moving": "replaced-1/table/1", "damaged-rejoin": rejoinName,
	} {
		if has(word) {
			writeFiles(t, filepath.Join(dir, name))
		}
	}
	for _, word := range words {
		if name, ok := strings.CutPrefix(word, "unreadable:"); ok { // also for root
			must(t, os.Mkdir(filepath.Join(dir, name), 0o700))
		}
	}
	return dir
}

func TestStart_Outcomes(t *testing.T) {
	for _, tt := range []struct{ directory, flags, want string }{
		{"", "", "bootstrap"},
		{"", "force", "bootstrap"},
		{"", "convert", "bootstrap"},
		{"", "join", "join"},
		{"", "existing", "join"},
		{"", "join auto", "join"},
		{"", "join witness", "join"},
		{"identity", "", "bootstrap"},
		{"identity", "join", "join"},
		{"started", "", "resume"},
		{"started", "join", "resume"},
		{"started", "force", "force"},
		{"started forced", "force", "force"},
		{"started forced", "", "resume"},
		{"restored", "", "resume"},
		{"restored", "join force", "resume"},
		{"started witness", "witness", "resume"},
		{"started replica", "replica", "resume"},
		{"started witness", "", "belongs to a witness"},
		{"started replica", "", "belongs to a read replica"},
		{"started", "witness", "of an ordinary member"},
		{"started", "replica", "does not belong to a replica"},
		{"started removed", "", "cannot return"},
		{"started removed", "existing", "join"},
		{"started removed", "join auto", "rejoin"},
		{"started removed stopped", "join auto", "rejoin"},
		{"stopped", "", "found at an earlier start"},
		{"started stopped", "force", "found at an earlier start"},
		{"rejoin", "", "rejoin"},
		{"started stopped rejoin", "", "rejoin"},
		{"started rejoin", "replica", "rejoin"},
		{"damaged rejoin", "", "rejoin"},
		{"started rejoin", "force", "has requested to replace it"},
		{"started rejoin", "force join auto", "rejoin"},
		{"started forced rejoin", "force", "rejoin"},
		{"started rejoin moving", "force", "rejoin"},
		{"identity rejoin emptied", "", "rejoin"},
		{"started rejoin emptied", "", "resume"},
		{"started damaged-rejoin", "", "rejoin.json is damaged"},
		{"damaged", "", "identity.json is damaged"},
		{"table", "", "identity.json is missing"},
		{"unfinished", "", "was interrupted"},
		{"unreadable:identity.json", "", "is a directory"},
		{"started unreadable:STOPPED", "", "STOPPED: is a directory"},
		{"started unreadable:rejoin.json", "", "rejoin.json: is a directory"},
		{"etcd", "convert replica", "cannot become a witness or a read replica"},
		{"etcd", "", "data of an etcd server"},
		{"etcd", "convert", "convert"},
		{"etcd", "convert force", "convert"},
	} {
		has := func(flag string) bool { return slices.Contains(strings.Fields(tt.flags), flag) }
		s := &config.Server{DataDir: startDirectory(t, strings.Fields(tt.directory))}
		s.ConvertEtcdData, s.ForceNewCluster, s.Witness, s.Replica = has("convert"), has("force"), has("witness"), has("replica")
		for _, state := range []string{"existing", "auto"} {
			if has(state) {
				s.InitialClusterState = state
			}
		}
		if has("join") {
			s.Join = []string{"m2:2380"}
		}
		got, err := startOutcome(t, s)
		refusedAsExpected := err != nil && strings.Contains(tt.want, " ") && strings.Contains(err.Error(), tt.want)
		if got != tt.want && !refusedAsExpected {
			t.Errorf("directory %q, flags %q: got %q, %v; want %q", tt.directory, tt.flags, got, err, tt.want)
		}
	}
}

// startOutcome takes the steps of a starting server that need no other member.
func startOutcome(t *testing.T, s *config.Server) (string, error) {
	log, before := slog.New(slog.DiscardHandler), contentOf(t, s.DataDir)
	p, err := Inspect(s, log)
	if !maps.Equal(before, contentOf(t, s.DataDir)) {
		t.Errorf("Inspect has changed %v", before)
	}
	if err != nil {
		return "", err
	}
	if p.Action != startup.Convert {
		must(t, p.Prepare(s, log))
		d, err := p.Open()
		must(t, err)
		must(t, d.Close())
	}
	return string(p.Action), nil
}
