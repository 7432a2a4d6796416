package publisher

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/internal/feature/release/subscriber"
	"github.com/kvorum/kvorum/internal/system/pause"
)

func TestRollout_NamesTheMachinesOfALargeStageInLists(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		f.publish("a=1")
		var fleet []*agent
		for i := range release.ListNames + 2 {
			fleet = append(fleet, f.follow(fmt.Sprintf("m%03d", i)))
		}
		end := f.start("a=2", fmt.Sprintf("1:0s,%d:3s", release.ListNames+1))
		late := f.follow("m000-late")
		time.Sleep(time.Second)

		s, err := f.ReadState(t.Context())
		must(t, err)
		equal(t, fmt.Sprint(s.Rollout.Stage, s.Rollout.NameLists, s.Rollout.Machines), "2 1 []")
		p, err := f.Rollout(t.Context())
		must(t, err)
		applied, selected := p.Count()
		equal(t, [2]int{applied, selected}, [2]int{release.ListNames + 1, release.ListNames + 1})
		for _, m := range fleet[:release.ListNames+1] {
			equal(t, m.history(), "a=1,a=2") // the first one has kept the candidate between the stages
		}
		equal(t, fleet[release.ListNames+1].history(), "a=1")
		equal(t, late.history(), "a=1")

		must(t, end())
		equal(t, late.history(), "a=1,a=2")
		lists, _, err := f.Read(t.Context(), f.Key(release.NameKeys))
		must(t, err)
		equal(t, len(lists), 0)
	})
}

func TestRollout_SpacesItsRoundsByTheMachinesOfItsFolder(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		f.publish("a=1")
		canary, other := f.follow("m1"), f.follow("m2")
		for i := range 500 {
			report := machines.Report{Machine: fmt.Sprint("reader", i), Target: "t", Prefixes: []string{f.Prefix}}
			must(t, new(machines.Sender).Send(t.Context(), f.Store, report))
		}
		first := time.Now()
		var observer sync.WaitGroup
		observer.Go(func() {
			for i := 0; i < 500 && other.history() == "a=1"; i++ {
				time.Sleep(10 * time.Millisecond)
				if canary.history() == "a=1" {
					first = time.Now()
				}
			}
			if gap := time.Since(first); gap < 400*time.Millisecond || gap > 1500*time.Millisecond {
				t.Errorf("the second stage has followed after %v", gap)
			}
		})
		end := f.start("a=2", "1:0s,2:0s")
		observer.Wait()
		must(t, end())
	})
}

func TestAnnouncement_NamesTheMachinesThatCannotReadLists(t *testing.T) {
	subjectOf := func(name string, readsLists bool) *subject {
		return &subject{last: machines.Machine{Report: machines.Report{Machine: name, ReadsLists: readsLists}}}
	}
	s := stager{
		rollout: release.Rollout{NameLists: 1, Machines: []string{"mixed", "new", "old"}},
		subjects: map[string]*subject{
			"1": subjectOf("old", false), "2": subjectOf("new", true), "3": subjectOf("mixed", true), "4": subjectOf("mixed", false),
		},
	}
	equal(t, strings.Join(s.announcement().Machines, " "), "mixed old")
}

// The sample has the keys that version 0.8.0 has added in commit dee69343. It also fixes the list in which each name belongs.
func TestStoredNameLists_RemainReadable(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		w, err := f.lock(t.Context(), Proposal{}.authorize)
		must(t, err)
		defer w.close(t.Context())
		const sample = `{"id":"%d","release":2,"changes":[],"stages":["1","50%%"],"stage":2,"round":3,"machines":[],"name_lists":2}`
		f.store.Write(txn.Put(release.Root+"/c/.release/state/rollout", fmt.Appendf(nil, sample, w.lease), w.lease))
		f.store.Write(txn.Put(release.Root+"/c/.release/names/2/0", []byte(`["d"]`), w.lease))
		f.store.Write(txn.Put(release.Root+"/c/.release/names/2/1", []byte(`["a"]`), w.lease))
		s, err := f.ReadState(t.Context())
		must(t, err)
		for name, want := range map[string]bool{"a": true, "b": false, "d": true, "e": false} {
			l, err := f.ReadListing(t.Context(), s.Rollout, name)
			must(t, err)
			equal(t, l.Selected, want)
		}
		s.Rollout.ID++ // a later rollout has written the lists
		_, err = f.ReadListing(t.Context(), s.Rollout, "a")
		equal(t, err, release.ErrStale)
	})
}

func TestRollout_WaitsWhileTheMachinesOfALargeStageWaitForSlots(t *testing.T) {
	const size, step = 210, time.Second
	for name, hung := range map[string]int{"all confirm": -1, "one hangs": 7} {
		t.Run(name, func(t *testing.T) {
			withFolder(t, func(t *testing.T, f fixture) {
				f.publish("a=1")
				var running sync.WaitGroup
				t.Cleanup(running.Wait)
				for i := range size {
					apply := func(ctx context.Context, c release.Content) error {
						if c.Candidate && i == hung {
							<-ctx.Done()
						} else if c.Candidate {
							pause.For(ctx, time.Duration(i/30)*step)
						}
						return nil
					}
					running.Go(func() {
						_ = subscriber.Follow(t.Context(), f.shared(), release.Machine{Name: fmt.Sprintf("m%03d", i)}, subscriber.Handler{Apply: apply})
					})
				}
				time.Sleep(time.Second)

				p := f.propose("a=2", "100%:0s")
				p.Limit = 2 * step
				_, err := f.Publish(t.Context(), p)
				if hung < 0 {
					must(t, err)
				} else {
					wantError(t, err, "m007 has not confirmed it within 2s")
				}
			})
		})
	}
}
