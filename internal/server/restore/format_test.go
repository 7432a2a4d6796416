package restore_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/kvorum/kvorum"
	"github.com/kvorum/kvorum/internal/backup/etcdfile"
	"github.com/kvorum/kvorum/internal/server/restore"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

func formatOf(t *testing.T, dataDir string) uint32 {
	m, err := state.Open(state.Options{Dir: filepath.Join(dataDir, "table")})
	must(t, err)
	defer m.Close()
	return m.View().Format
}

func emptyEtcdFile(t *testing.T) string {
	w, err := etcdfile.NewWriter(nil)
	must(t, err)
	file, err := os.Create(filepath.Join(t.TempDir(), "etcd.db"))
	must(t, err)
	defer file.Close()
	_, err = w.WriteTo(file)
	must(t, err)
	return file.Name()
}

func TestRestore_HoldsTheFormatOfItsSource(t *testing.T) {
	t.Parallel()
	// A file of etcd has no format, so holding selects the oldest that a restore can write.
	for hold, want := range map[bool]uint32{true: state.ServingFormat, false: state.Format} {
		source := options(t, emptyEtcdFile(t))
		source.HoldFormat, source.SkipHashCheck = hold, true
		must(t, restore.Run(t.Context(), source))
		s := start(t, kvorum.Config{DataDir: source.DataDir, Flags: []string{"--hold-format"}})
		o, recovered := options(t, save(t, s.Client())), t.TempDir()
		archived := fromArchive(t.TempDir(), t.TempDir())
		addPieces(t, archiveIn(t, archived.From.Location), s.Client(), noon, put(t, s.Client(), "a"))
		must(t, s.Close())

		o.HoldFormat, archived.HoldFormat = true, true
		_, err := restore.FromArchive(t.Context(), archived)
		must(t, err)
		must(t, restore.Run(t.Context(), o))
		must(t, restore.Recover(t.Context(), restore.RecoverOptions{From: source.DataDir, DataDir: recovered, Progress: o.Progress}))
		for name, dir := range map[string]string{"archived": archived.DataDir, "restored": o.DataDir, "recovered": recovered} {
			if got := formatOf(t, dir); got != want {
				t.Errorf("the %s directory has format %d, want %d", name, got, want)
			}
		}
	}
}
