package publisher

import (
	"fmt"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/fileformat"
	"github.com/kvorum/kvorum/internal/feature/release/folder"
	"github.com/kvorum/kvorum/internal/feature/release/plan"
)

// withSubfolder runs a test with a folder and its subfolder db/.
func withSubfolder(t *testing.T, test func(t *testing.T, f, db fixture)) {
	withFolder(t, func(t *testing.T, f fixture) {
		db := f
		db.Prefix += "db/"
		test(t, f, db)
	})
}

// applyYAML publishes a document.
func (f fixture) applyYAML(text string, o plan.ApplyOptions) error {
	doc, err := folder.Parse([]byte(text), fileformat.YAML, folder.Options{})
	must(f.t, err)
	kvs, revision, err := f.Read(f.t.Context(), f.Prefix)
	must(f.t, err)
	target := f.targetOf(kvs, nil)
	target.Revision, target.KeysAt = revision, func(int64) plan.Keys { return target.Keys }
	m, err := f.PlanDocument(f.t.Context(), doc, target, o)
	if err != nil {
		return err
	}
	r, err := f.Publish(f.t.Context(), Proposal{Changes: m.Changes, LeftOut: m.LeftOut, Merge: m.Merge, Revision: revision, Message: "why"})
	must(f.t, r.PruneErr)
	return err
}

func (f fixture) currentRecord() release.Record {
	l, err := f.ReadLog(f.t.Context())
	must(f.t, err)
	return l.Records[l.Current]
}

func TestMerge_WritesOnlyTheEditsOfTheDocument(t *testing.T) {
	withSubfolder(t, func(t *testing.T, f, db fixture) {
		f.publish("a=1 db/host=1 db/old=1")
		for _, step := range []struct{ what, hotfix, document, want string }{
			{"a stale value", "host=2 old=1 own=1", "a=2 db/host=1 db/old=1", "host=2 old=1 own=1"},
			{"again", "", "a=3 db/host=1 db/old=1", "host=2 old=1 own=1"},
			{"a change, an addition and a removal", "", "a=3 db/host=3 db/new=1", "host=3 new=1 own=1"},
			{"a key that the subfolder has deleted", "host=4", "a=3 db/host=3 db/new=1", "host=4"},
			{"the document adopts the hotfix", "", "a=3 db/host=4", "host=4"},
			{"that was no edit", "host=5", "a=3 db/host=4", "host=5"},
			{"back to an earlier value", "", "a=3 db/host=3", "host=3"},
			{"the document drops the subfolder", "", "a=4", "host=3"},
		} {
			if step.hotfix != "" {
				db.publish(step.hotfix)
			}
			equal(t, f.publish(step.document).Saved, 0)
			equal(t, step.what+": "+db.content(), step.what+": "+step.want)
		}
		drift, err := db.Drift(t.Context())
		must(t, err)
		equal(t, fmt.Sprint(drift), "[host]")
	})
}

func TestMerge_IsPartOfTheChangesOfARelease(t *testing.T) {
	withSubfolder(t, func(t *testing.T, f, db fixture) {
		f.publish("a=1 db/host=1 db/old=1")
		db.publish("host=1 old=1 own=1")
		f.publish("a=1 db/host=2 db/new=1")
		equal(t, f.currentRecord().Changes, 3)
		f.publish("a=2 db/host=3 db/new=1")
		for numbers, want := range map[[2]int64]string{
			{1, 2}:    "db/host:1>2 db/new:>1 db/old:1> ",
			{1, 3}:    "a:1>2 db/host:1>3 db/new:>1 db/old:1> ",
			{3, 2}:    "a:2>1 db/host:3>2 ",
			{3, Live}: "",
		} {
			differences, err := f.Diff(t.Context(), numbers[0], numbers[1])
			must(t, err)
			got := ""
			for _, d := range differences {
				got += fmt.Sprintf("%s:%s>%s ", d.Name, d.From, d.To)
			}
			equal(t, got, want)
		}
	})
}

func TestMerge_KeepsItsBaseAcrossOtherReleases(t *testing.T) {
	withSubfolder(t, func(t *testing.T, f, db fixture) {
		f.publish("a=1 db/host=1 db/port=1")
		db.publish("host=2 port=2")
		for i := range release.Retained + 1 {
			must(t, f.applyYAML(fmt.Sprintf("{a: %d, db: {other: 1}}", i), plan.ApplyOptions{}))
		}
		must(t, f.rollBack(0))
		f.store.Write(txn.Put("/c/a", []byte("drift"), 0))
		f.follow("m")
		wantError(t, f.start("a=invalid db/host=1 db/port=3", "1")(), "a is invalid")
		f.publish("a=1 db/host=1 db/port=3")
		equal(t, db.content(), "host=2 port=3")
	})
}

func TestMerge_ReadsDocumentsAsApplyDoes(t *testing.T) {
	withSubfolder(t, func(t *testing.T, f, db fixture) {
		trim := plan.ApplyOptions{Trim: true}
		must(t, f.applyYAML(`db: {host: "1\n", list: [a, b]}`, trim))
		must(t, db.applyYAML(`{host: "2\n", list: [x]}`, plan.ApplyOptions{}))
		must(t, f.applyYAML(`db: {host: "1\n", list: [a, b, c]}`, trim))
		equal(t, db.content(), "host=2\n list/0=a list/1=b list/2=c")

		// An export has had the stored value, so the earlier one is an edit.
		revision := f.propose("", "").Revision
		must(t, f.applyYAML(fmt.Sprintf("# kvorum export /c/\nrevision: %d\nkeys: {db/host: \"1\\n\"}", revision), trim))
		equal(t, db.content(), "host=1\n list/0=a list/1=b list/2=c")
	})
}

func TestMerge_FailsWithoutABase(t *testing.T) {
	withSubfolder(t, func(t *testing.T, f, db fixture) {
		db.publish("host=1")
		wantError(t, f.applyYAML("{a: 1, db: {host: 2}}", plan.ApplyOptions{}), `"/c/db/host" differs`)
		equal(t, f.content(), "db/host=1")
		f.publish("a=1 db/host=1 db/new=1")
		f.publish("a=1 db/host=2 db/new=1")
		equal(t, db.content(), "host=2 new=1")
	})
}

func TestMerge_AfterAnEarlierVersion(t *testing.T) {
	for name, forget := range map[string]func(fixture, release.Record){
		"has made the release": func(f fixture, r release.Record) {
			r.Merge = nil
			f.store.Write(f.putRecord(r))
		},
		"has deleted the base": func(f fixture, r release.Record) {
			f.store.Write(txn.Delete(f.Key(release.DataKeys + r.Merge.Base[0].Hash)))
		},
	} {
		t.Run(name, func(t *testing.T) {
			withSubfolder(t, func(t *testing.T, f, db fixture) {
				f.publish("a=1 db/adopted=1 db/stale=1 db/untouched=1")
				db.publish("adopted=2 stale=2 untouched=1")
				f.publish("a=2 db/adopted=2 db/stale=1 db/untouched=1")
				forget(f, f.currentRecord())
				db.publish("adopted=3 stale=2 untouched=1")
				wantError(t, f.applyYAML("db: {stale: 9}", plan.ApplyOptions{}), `"/c/db/stale" differs`)
				f.publish("a=2 db/adopted=2 db/stale=1 db/untouched=9")
				equal(t, db.content(), "adopted=3 stale=2 untouched=9")
			})
		})
	}
}

func TestRollback_UndoesOnlyItsFoldersEditsOfASubfolder(t *testing.T) {
	withSubfolder(t, func(t *testing.T, f, db fixture) {
		const edited = "db/host=3 db/new=3 db/port=3"
		f.publish("db/host=1 db/old=1 db/port=1")
		db.publish("host=2 old=1 port=1")
		f.publish(edited)
		db.publish("host=3 new=3 port=4")
		for _, again := range []func(){func() { must(t, f.rollBack(2)) }, func() { f.publish(edited) }} {
			must(t, f.rollBack(1))
			equal(t, db.content(), "host=2 old=1 port=4")
			again()
			equal(t, db.content(), "host=3 new=3 port=4")
		}
	})
}

func TestRollback_LetsTheRestoredDocumentKeepHotfixes(t *testing.T) {
	withSubfolder(t, func(t *testing.T, f, db fixture) {
		const first = "a=1 db/early=1 db/late=1"
		f.publish(first)
		db.publish("early=2 late=1")
		f.publish("a=2 db/early=3 db/late=3")
		db.publish("early=3 late=4")
		must(t, f.rollBack(0))
		f.publish(first)
		equal(t, f.content(), "a=1 db/early=2 db/late=4")
	})
}

func TestRollback_CompletesTheEditsOfASubfolder(t *testing.T) {
	withSubfolder(t, func(t *testing.T, f, db fixture) {
		f.publish("db/host=1")
		db.publish("host=2")
		f.publish("db/host=3")
		f.store.Write(txn.Put("/c/db/host", []byte("2"), 0))
		f.store.Write(txn.Put(f.Key(release.HeadKey), release.Encode(release.Head{Current: 2, Unwritten: f.currentRecord().Pages}), 0))
		must(t, f.rollBack(2))
		equal(t, db.content(), "host=3")
	})
}

// The sample has the field that version 0.8.0 has added in commit 5d3effa4, which every later version must read.
func TestStoredRecord_HasItsMergeBase(t *testing.T) {
	const sample = `{"subfolders":["ZGIv","d2ViLw=="],"base":[{"hash":"uI6wKt5D7F9DGusjx5ukSFIScUOstGI3h8fVtSFRUDo","size":87}],` +
		`"uncertain":["d2ViLw=="],"replaced":[{"hash":"eu_0uo_Kme43kl_XmgDdcIhWq0x53BDWdo7f8fx2LnA","size":25}]}}`
	withSubfolder(t, func(t *testing.T, f, db fixture) {
		web := f
		web.Prefix += "web/"
		web.publish("x=1")
		db.publish("host=1")
		f.publish("db/port=1")
		_, stored, _ := strings.Cut(string(release.Encode(f.currentRecord())), `"merge":`)
		equal(t, stored, sample)
	})
}
