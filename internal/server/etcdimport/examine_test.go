package etcdimport

import (
	"testing"

	"github.com/kvorum/kvorum/internal/server/restore"
)

func TestExamine_ComparesLogs(t *testing.T) {
	examine := func(name string) restore.Remains {
		dir, _ := unpack(t, name)
		r := Examine(t.Context(), options(t, dir))
		must(t, r.Err)
		return r
	}
	r := examine("etcd35.tar.gz")
	if r.Term == 0 || r.Index == 0 || r.Name == "" {
		t.Errorf("got term %d, entry %d, name %q", r.Term, r.Index, r.Name)
	}
	all := []restore.Remains{r, examine("etcd35.tar.gz")}
	best, err := restore.Best(all)
	if err != nil || !restore.Complete(best, all) || all[1].Unproven(best, all) != "" {
		t.Errorf("a copy: %v, %q", err, all[1].Unproven(best, all))
	}

	// Clusters with the same settings have the same ID.
	other := examine("etcd36.tar.gz")
	other.Cluster = r.Cluster
	if _, err := restore.Best([]restore.Remains{r, other}); err == nil {
		t.Error("the directories of two clusters are accepted")
	}
}
