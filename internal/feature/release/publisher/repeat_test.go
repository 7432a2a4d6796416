package publisher

import (
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/internal/feature/release/subscriber"
)

func TestPlanRepeat_RepeatsOnlyWhatIsUnchanged(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		f.publish("a=1 b= c=1")
		f.follow("m")
		ended := f.start("a= c=1 d=2", "1:20s")
		_, err := f.PlanRepeat(t.Context(), 2)
		wantError(t, err, "not interrupted")
		f.store.Write(txn.Delete(f.Key(release.LockKey)), txn.Delete(f.Key(release.RolloutKey)))
		wantError(t, ended(), "withdrawn")

		f.store.Write(txn.Put("/c/d", nil, 0))
		_, err = f.PlanRepeat(t.Context(), 2)
		wantError(t, err, `"/c/d" was changed`)

		f.store.Write(txn.Delete("/c/d"), txn.Put("/c/c", []byte("9"), 0))
		p, err := f.PlanRepeat(t.Context(), 2)
		must(t, err)
		p.Limit = subscriber.DefaultApplyTimeout
		result, err := f.Publish(t.Context(), p)
		must(t, err)
		equal(t, result.Release.Stages, "1:20s")
		equal(t, f.content(), "a= c=9 d=2")
		_, err = f.PlanRepeat(t.Context(), 2)
		wantError(t, err, "the current release is now")
	})
}

func TestStagingFolder(t *testing.T) {
	for _, c := range []struct {
		key, owner, reported, want string
		followed                   bool
	}{
		{"/c/db/a", "", "/d/", "", false},
		{"/c/db/a", "", "/c/ /c/db/", "/c/db/", true},
		{"/c/db/a", "/c/", "/c/db/ /c/", "/c/", true},
		{"/c/db/a", "/c/", "/c/db/", "/c/db/", true},
		{"/c/db/a", "/c/db/", "/c/", "/c/db/", true},
		{"/c/db/a", "", "/", "", true},
		{"/c/", "", "/c/db/", "", true},
	} {
		var reports []machines.Report
		for prefix := range strings.FieldsSeq(c.reported) {
			reports = append(reports, machines.Report{Prefixes: []string{prefix}, Staged: true})
		}
		if folder, followed := StagingFolder(c.key, c.owner, reports); folder != c.want || followed != c.followed {
			t.Errorf("%+v: got %q and %t", c, folder, followed)
		}
	}
}
