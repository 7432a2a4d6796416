package publisher

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/plan"
)

// A coverModel records the exemptions at the moment at which stages are set.
type coverModel struct {
	released map[string]bool
	exempt   map[string]map[string]bool // by folder with stages
}

func (m coverModel) stagesOf(key string) (staged string) {
	for i := range key {
		if folder := key[:i+1]; m.exempt[folder] != nil {
			staged = folder
		} else if m.exempt[staged][folder] {
			staged = ""
		}
	}
	return staged
}

func TestCoverage_NoProtectedKeyChangesAtOnceUnasked(t *testing.T) {
	folders := []string{"/a/", "/a/!/", "/a/b/", "/a/b/c/", "/a/b/c/d/", "/a/bb/", "/a/e/f/", "/z/", "z/"}
	prefixes := append([]string{"", "/", "/a/e/"}, folders...)
	for seed := range uint64(60) {
		withFolder(t, func(t *testing.T, f fixture) {
			random, m := rand.New(rand.NewPCG(seed, 0)), coverModel{map[string]bool{}, map[string]map[string]bool{}}
			for step := range 20 {
				m.change(f.at(folders[random.IntN(len(folders))]), random.IntN(6), step)
				at := f.at(prefixes[random.IntN(len(prefixes))])
				var p Proposal
				bypasses := false
				for _, folder := range prefixes {
					if key := folder + "k"; strings.HasPrefix(key, at.Prefix) && random.IntN(2) == 0 {
						p.Changes = append(p.Changes, plan.Change{Key: key})
						bypasses = bypasses || (m.stagesOf(key) != "" && m.stagesOf(key) != at.Prefix)
					}
				}
				if err := at.CheckBypass(t.Context(), p); errors.As(err, new(*BypassError)) != bypasses {
					t.Fatalf("seed %d, step %d: %q changes %q: got %v in %+v", seed, step, at.Prefix, p.sortedKeys(), err, m)
				}
				m.checkReports(at, prefixes)
			}
		})
	}
}

// change sets or removes stages, publishes a release, or leaves what a failed first rollout leaves.
func (m coverModel) change(f fixture, action, step int) {
	switch action {
	case 0, 1:
		f.setStages(fmt.Sprint(step + 1))
		if m.exempt[f.Prefix] == nil {
			m.exempt[f.Prefix] = map[string]bool{}
			for folder := range m.released {
				m.exempt[f.Prefix][folder] = true
			}
		}
	case 2:
		_, err := f.SetStages(f.t.Context(), nil, Tolerance{})
		must(f.t, err)
		delete(m.exempt, f.Prefix)
	case 3:
		if f.statuses() == "" {
			f.store.Write(f.putRecord(release.Record{Release: release.Release{Number: 1, Status: release.Drift}}))
			f.store.Write(txn.Put(f.Key(release.HeadKey), release.Encode(release.Head{Current: 1, DriftOnly: true}), 0))
			f.store.Write(f.putRecord(release.Record{Release: release.Release{Number: 2, Status: release.Failed, Previous: 1}}))
		}
	default:
		p, err := f.PlanEdit(f.t.Context(), Edit{Key: fmt.Append(nil, f.Prefix, step), Message: "why"})
		must(f.t, err)
		_, err = f.Publish(f.t.Context(), p)
		must(f.t, err)
		m.released[f.Prefix] = true
	}
}

// checkReports compares what the console and "release stages" learn about the keys of a folder.
func (m coverModel) checkReports(f fixture, prefixes []string) {
	reach, err := f.Reach(f.t.Context())
	must(f.t, err)
	c, own := f.at("").Coverage(), m.stagesOf(f.Prefix)
	extent, err := c.Extent(f.t.Context(), f.Prefix+"k")
	must(f.t, err)
	equal(f.t, reach.CoveredBy != "", own != "" && own != f.Prefix)
	for _, folder := range prefixes {
		cover, err := c.Of(f.t.Context(), folder+"k")
		must(f.t, err)
		want := m.stagesOf(folder)
		equal(f.t, cover.Staged, want != "")
		if cover.Staged {
			equal(f.t, cover.Folder, want)
		}
		if extent != "" && strings.HasPrefix(folder, extent) {
			equal(f.t, want, own)
		}
		if own != "" && own == f.Prefix && strings.HasPrefix(folder, own) {
			equal(f.t, release.Subfolders(reach.Exempt).Contain(folder), want != own)
		}
	}
}

func TestCoverage_ExemptionOutlastsTheRetentionOfReleases(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		f.at("/c/own/").publish("a=0")
		f.setStages("1")
		for i := range release.Retained + 2 {
			f.at("/c/own/").publish(fmt.Sprint("a=", i+1))
			f.at("/c/hotfix/").publish(fmt.Sprint("a=", i+1))
		}
		reach, err := f.Reach(t.Context())
		must(t, err)
		equal(t, fmt.Sprint(reach.Exempt), "[/c/own/]")
	})
}
