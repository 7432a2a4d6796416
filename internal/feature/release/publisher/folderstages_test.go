package publisher

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/internal/feature/release/plan"
)

func (f fixture) at(prefix string) fixture {
	f.Prefix = prefix
	return f
}

func (f fixture) setStages(text string) {
	stages, err := ParseStages(text, time.Second)
	must(f.t, err)
	_, err = f.SetStages(f.t.Context(), stages, Tolerance{percent: 5})
	must(f.t, err)
}

// The samples have the formats that version 0.10.0 has added, which every later version must read.
func TestStoredStagesAndCourse_RemainReadable(t *testing.T) {
	const stages = `{"stages":"1:manual,100%:1s","tolerate":"5%"}`
	withFolder(t, func(t *testing.T, f fixture) {
		f.setStages("1:manual,100%")
		f.publish("a=1") // it prunes the other keys
		stored, _, err := f.Read(t.Context(), "/kvorum/releases//c/.release/stages")
		must(t, err)
		equal(t, string(stored[0].Value), stages)
		s, err := f.Stages(t.Context())
		must(t, err)
		parsed, tolerance, err := s.Parse()
		must(t, err)
		equal(t, fmt.Sprint(parsed, tolerance), "[1 100%] 5%")
		_, err = f.SetStages(t.Context(), nil, Tolerance{})
		must(t, err)
		s, err = f.Stages(t.Context())
		must(t, err)
		equal(t, s.IsZero(), true)
	})
	const sample = `{"number":3,"status":"failed","time":"2000-01-01T00:00:00Z","author":"alice","message":"why","previous":1,` +
		`"repeats":2,"keys":1,"changes":1,"course":[{"stage":"1:5s","count":1,"machines":["m"],"result":"failed","failed":["m"]}],"pages":[]}`
	var r release.Record
	must(t, json.Unmarshal([]byte(sample), &r))
	equal(t, string(release.Encode(r)), sample)
}

func TestCheckBypass_FindsTheStagesOfOtherFolders(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		f.at("/c/own/").publish("a=1")
		f.setStages("1")
		f.at("/c/hotfix/").publish("a=1")
		f.at("/c/staged/").setStages("1")
		f.at("/d/e/f/").setStages("1")
		for _, tt := range []struct{ prefix, key, bypassed string }{
			{"/c/", "/c/a", ""},
			{"/c/", "/c/own/a", ""},
			{"/c/", "/c/staged/a", "/c/staged/"},
			{"/c/plain/deep/", "/c/plain/deep/a", "/c/"},
			{"/c/own/", "/c/own/a", ""},
			{"/c/hotfix/", "/c/hotfix/a", "/c/"},
			{"/c/own/deep/", "/c/own/deep/a", ""},
			{"/c/staged/", "/c/staged/a", ""},
			{"/", "/c/a", "/c/"},
			{"", "/d/e/f/a", "/d/e/f/"},
			{"/", "/d/e/a", ""},
			{"/cc/", "/cc/a", ""},
		} {
			err := f.at(tt.prefix).CheckBypass(t.Context(), Proposal{Changes: []plan.Change{{Key: tt.key}}})
			bypass, _ := errors.AsType[*BypassError](err)
			if (err == nil) != (tt.bypassed == "") || (err != nil && (bypass == nil || bypass.Folder != tt.bypassed)) {
				t.Errorf("%+v: got %v", tt, err)
			}
		}
	})
}

func TestFindFailure_RecognizesFailedChangesAmongOthers(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		f.publish("a=1 b=1 c=1")
		f.follow("m1")
		time.Sleep(time.Second)
		wantError(t, f.start("a=invalid b=1", "1")(), "a is invalid")
		for content, want := range map[string]string{
			"a=invalid b=1":     "&{/c/ 2 [m1] m1: a is invalid}",
			"a=invalid b=2 d=1": "&{/c/ 2 [m1] m1: a is invalid}",
			"a=2 b=1":           "<nil>",
			"a=1 b=2 c=1":       "<nil>",
		} {
			found, err := f.FindFailure(t.Context(), f.propose(content, "").Changes)
			must(t, err)
			equal(t, fmt.Sprint(found), want)
		}
		equal(t, f.publish("a=invalid b=2").Release.Repeats, 2)
		equal(t, f.publish("a=2 b=2").Release.Repeats, 0)
	})
}

func TestFindFailure_RecognizesChangesFromAnyFolder(t *testing.T) {
	for _, hasReleases := range []bool{false, true} {
		withSubfolder(t, func(t *testing.T, f, db fixture) {
			f.publish("a=1 db/pool=1")
			if hasReleases {
				db.publish("pool=1")
			}
			m := f.follow("m1")
			time.Sleep(time.Second)
			end := f.start("a=2 db/pool=2", "1:1h")
			m.stop()
			wantError(t, end(), "stopped reporting")
			repeats := func(from Folder, changes []plan.Change) bool {
				found, err := from.FindFailure(t.Context(), changes)
				must(t, err)
				return found != nil && found.Folder == "/c/"
			}
			equal(t, repeats(f.at("/").Folder, f.propose("a=2 db/pool=2 b=1", "").Changes), true)
			equal(t, repeats(f.Folder, f.propose("a=2 db/pool=1", "").Changes), false)
			equal(t, repeats(db.Folder, db.propose("pool=2", "").Changes), false)
			f.publish("a=2 db/pool=1")
			equal(t, repeats(db.Folder, db.propose("pool=2", "").Changes), true) // it completes the failed changes
			equal(t, repeats(db.Folder, db.propose("pool=3", "").Changes), false)
		})
	}
}

func TestFindFailure_ForgetsChangesThatHavePassedSince(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		f.publish("a=1")
		m := f.follow("m1")
		time.Sleep(time.Second)
		end := f.start("a=2", "1:1h")
		m.stop()
		wantError(t, end(), "stopped reporting")
		f.follow("m1")
		time.Sleep(time.Second)
		must(t, f.start("a=2", "1")())
		must(t, f.rollBack(0))
		found, err := f.FindFailure(t.Context(), f.propose("a=2", "").Changes)
		must(t, err)
		equal(t, found, nil)
	})
}

func TestCourse_NamesTheMachinesAndResultOfEachStage(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		f.publish("a=1")
		for _, name := range []string{"m1", "m2", "m3", "m4"} {
			f.follow(name, "blue")
		}
		time.Sleep(time.Second)
		const stages = "1:0s,2:10s,3"
		fc, err := f.Forecast(t.Context(), f.propose("a=sick", stages))
		must(t, err)
		equal(t, fmt.Sprint(fc.Course[1].Machines, fc.Others.Machines, fc.Tags), "[m2] [m4] [blue]")
		wantError(t, f.start("a=sick", stages)(), "a is sick")
		l, err := f.List(t.Context())
		must(t, err)
		var got []string
		for _, c := range l.Releases[0].Course {
			got = append(got, fmt.Sprintf("%v %s %t", c.Machines, c.Result, len(c.Failed) > 0))
		}
		equal(t, strings.Join(got, ","), "[m1] passed false,[m2] failed true,[m3]  false")
	})
}

func TestStage_SaysThatItsMachinesAreSilent(t *testing.T) {
	silent := machines.Machine{Report: machines.Report{Machine: "m1", Staged: true, Tags: []string{"blue"}}, Status: machines.Silent}
	other := machines.Machine{Report: machines.Report{Machine: "m2", Staged: true}, Status: machines.Current}
	for stage, all := range map[Stage][]machines.Machine{
		{count: 1}: {silent}, {tag: "blue"}: {silent, other}, {machine: "m1"}: {silent, other},
	} {
		_, err := selector{}.extend(stage, nil, all)
		wantError(t, err, `are silent, such as "m1"`)
	}
}

func TestFolder_ReadsNoReleasesWithoutAGrant(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		for _, key := range []string{release.HeadKey, release.StagesKey, release.LogKeys + "1"} {
			f.store.Write(txn.Put(f.Key(key), []byte("a read would fail"), 0))
		}
		f.MayRead = func(context.Context, string) bool { return false }
		changes := []plan.Change{{Key: "/c/a"}}
		_, errStages := f.Stages(t.Context())
		_, errFailure := f.FindFailure(t.Context(), changes)
		must(t, errors.Join(errStages, errFailure, f.at("/").CheckBypass(t.Context(), Proposal{Changes: changes})))
	})
}
