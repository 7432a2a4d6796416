package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/system/pause"
)

const (
	traceWindow = 3 * time.Second
	tracesKept  = 3 // windows of each recording
)

// recorder saves execution traces of the members around the longest writes, and CPU profiles of the whole time.
//
// A trace of minutes is too large to read, and a stall is known only afterwards. So the recorder traces consecutive
// windows, and keeps those in which the longest writes ended. A stall may begin in the previous window, or in the gap
// between two.
type recorder struct {
	mu      sync.Mutex
	longest time.Duration // of the writes that ended in the current window
	ended   time.Time     // of that write
}

// wrote records a write that has just ended.
func (r *recorder) wrote(took time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if took > r.longest {
		r.longest, r.ended = took, time.Now()
	}
}

// window is the traces of all members for one period.
type window struct {
	longest, at time.Duration // its longest write, and when in the window that ended
	traces      map[string][]byte
}

// finish ends the window that began at a time.
func (r *recorder) finish(began time.Time, traces map[string][]byte) window {
	r.mu.Lock()
	defer r.mu.Unlock()
	w := window{r.longest, r.ended.Sub(began), traces}
	r.longest = 0
	return w
}

// keepLongest adds a window, and returns the tracesKept with the longest writes.
func keepLongest(kept []window, w window) []window {
	if w.longest > 0 {
		kept = append(kept, w)
	}
	slices.SortFunc(kept, func(a, b window) int { return cmp.Compare(b.longest, a.longest) })
	return slices.Delete(kept, min(len(kept), tracesKept), len(kept))
}

// traced calls work, which passes the latency of each write to wrote. With --trace, it records the members meanwhile,
// into a new directory whose name contains the label.
func (h *target) traced(ctx context.Context, label string, work func(wrote func(time.Duration)) error) error {
	if h.o.trace == "" || h.isEtcd() {
		return work(func(time.Duration) {})
	}
	dir, err := os.MkdirTemp(h.o.trace, h.name+"-"+label+"-")
	if err != nil {
		return err
	}
	members := h.all()
	working, done := context.WithCancel(ctx)
	var r recorder
	var errTraces, errProfiles error
	var recording sync.WaitGroup
	recording.Go(func() {
		var kept []window
		for working.Err() == nil {
			began := time.Now()
			kept = keepLongest(kept, r.finish(began, fetchWindow(ctx, members, "trace")))
		}
		for _, w := range kept {
			name := fmt.Sprintf("write-%dms-until-%dms.trace", w.longest.Milliseconds(), w.at.Milliseconds())
			errTraces = errors.Join(errTraces, saveWindow(dir, name, w.traces))
		}
	})
	recording.Go(func() {
		for n := 0; working.Err() == nil && errProfiles == nil; n++ {
			errProfiles = saveWindow(dir, fmt.Sprintf("cpu-%03d.pprof", n), fetchWindow(ctx, members, "profile"))
		}
	})
	err = work(r.wrote)
	done()
	recording.Wait()
	progress("saved traces and profiles in %s", dir)
	return errors.Join(err, errTraces, errProfiles)
}

// fetchWindow records a trace or a profile of all members for one window. Members that are down are left out.
func fetchWindow(ctx context.Context, members []*server, kind string) map[string][]byte {
	ctx, cancel := context.WithTimeout(ctx, 10*traceWindow)
	defer cancel()
	var mu sync.Mutex // protects byMember
	byMember := map[string][]byte{}
	var requests sync.WaitGroup
	for _, s := range members {
		requests.Go(func() {
			data, err := s.get(ctx, fmt.Sprintf("/debug/pprof/%s?seconds=%g", kind, traceWindow.Seconds()))
			if err == nil {
				mu.Lock()
				defer mu.Unlock()
				byMember[fmt.Sprint("member", s.number)] = data
			}
		})
	}
	pause.For(ctx, traceWindow) // even if all are down
	requests.Wait()
	return byMember
}

func saveWindow(dir, name string, byMember map[string][]byte) (err error) {
	for member, data := range byMember {
		err = errors.Join(err, os.WriteFile(filepath.Join(dir, member+"-"+name), data, 0o644))
	}
	return err
}
