package publisher

import (
	"fmt"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/release"
)

func TestRollback_RestoresAReleaseAfterACompaction(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		const first = "=unnamed a=1 empty= \xff=\xfe"
		f.publish(first)
		wantError(t, f.rollBack(0), "no earlier release")
		r := f.publish("a=2 added=1")
		equal(t, f.publish("a=2 added=1").Unchanged, true)
		_, err := f.Store.KV.Compact(t.Context(), &pb.CompactionRequest{Revision: r.Revision})
		must(t, err)
		must(t, f.rollBack(0))
		equal(t, f.content(), first)
		equal(t, f.statuses(), "released released released")
		equal(t, f.store.Leases(), 0)
	})
}

func TestPublish_PreservesEditsOutsideARelease(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		lease, err := f.Store.Lease.LeaseGrant(t.Context(), &pb.LeaseGrantRequest{TTL: 100})
		must(t, err)
		f.store.Write(txn.Put("/c/a", []byte("0"), 0), txn.Put("/c/leased", nil, lease.ID))
		equal(t, f.publish("a=1").Saved, 1)
		f.store.Write(txn.Put("/c/edit", []byte("x"), 0))
		drift, err := f.Drift(t.Context())
		must(t, err)
		equal(t, fmt.Sprint(drift), "[edit]")
		wantError(t, f.rollBack(0), "2 undoes only the edits")
		must(t, f.rollBack(1))
		equal(t, f.content(), "a=0 leased=")
		equal(t, f.statuses(), "released drift released drift")
		_, values, err := f.Get(t.Context(), 3)
		must(t, err)
		equal(t, show(values), "a=1 edit=x")
	})
}

func TestReleases_KeepASubfolderWhoseOnlyRolloutHasFailed(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		web := f
		web.Prefix += "web/"
		f.publish("web/a=1")
		web.follow("m")
		wantError(t, web.start("a=invalid", "1")(), "a is invalid")
		f.publish("web/a=2")
		equal(t, f.content(), "web/a=2")
	})
}

func TestReleases_LeaveOutSubfoldersWithReleases(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		web := f
		web.Prefix += "web/"
		f.publish("a=1 web/x=0 web-old/x=1")
		stale := f.propose("a=1 web/x=0 web/late=1 web-old/x=1", "")
		web.publish("x=secret")
		_, err := f.Publish(t.Context(), stale)
		wantError(t, err, "in a subfolder that has releases")
		equal(t, f.publish("a=2 web/x=0").Saved, 0)
		web.publish("x=2 y=1")

		_, values, err := f.Get(t.Context(), 2)
		must(t, err)
		equal(t, show(values), "a=2")
		equal(t, len(f.store.Keys(f.Key(release.DataKeys+release.BlobOf([]byte("secret")).Hash))), 0)
		differences, err := f.Diff(t.Context(), 1, Live)
		must(t, err)
		equal(t, len(differences), 2)
		must(t, f.rollBack(0))
		equal(t, f.content(), "a=1 web-old/x=1 web/x=2 web/y=1")

		for _, key := range f.store.Keys(web.Key("")) {
			f.store.Write(txn.Delete(key))
		}
		must(t, f.rollBack(2)) // it has never contained the subfolder
		equal(t, f.content(), "a=2 web/x=2 web/y=1")
	})
}

// manyKeys returns content that needs several transactions and pages.
func manyKeys(value string) string {
	var pairs []string
	for i := range 150 {
		pairs = append(pairs, fmt.Sprintf("k%03d=%s%d", i, value, i%10))
	}
	return strings.Join(pairs, " ")
}

func TestPublish_BoundsItsStorage(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		f.publish(manyKeys("v") + " a=first")
		first := len(f.store.Keys(release.Root))
		for i := range release.Retained + 5 {
			f.publish(fmt.Sprint(manyKeys("v"), " a=", i))
		}
		const perRelease = 3 // a record, a page and a value
		equal(t, len(f.store.Keys(release.Root)), first+perRelease*(release.Retained-1))
		wantError(t, f.rollBack(6), "no release 6")
		must(t, f.rollBack(7))
	})
}

func TestCheckFolder_RejectsFoldersThatOverlapReleases(t *testing.T) {
	for _, prefix := range []string{"", "/", "/kvorum/", release.Root + "x/", "/c", "/c/.release/data/"} {
		wantError(t, release.CheckFolder(prefix), "folder")
	}
}

func FuzzParse(f *testing.F) {
	for _, text := range []string{"1,25%,100%", "tag=a:5m, 3:0", "5,1", "0", "101%", "1:-1s"} {
		f.Add(text)
	}
	f.Add("machine=a:80:manual,2:manual")
	f.Add("5%")
	f.Fuzz(func(t *testing.T, text string) {
		if tolerance, err := ParseTolerance(text); err == nil && tolerance.String() != "" {
			again, err := ParseTolerance(tolerance.String())
			must(t, err)
			equal(t, again, tolerance)
		}
		stages, _ := ParseStages(text, 0)
		for _, s := range stages {
			again, ok := parseStage(formatStages([]Stage{s}), s.observe)
			equal(t, ok && again == s, true)
		}
	})
}
