//go:build process

package world

import (
	"context"
	"fmt"
	"strings"
)

// outerFolder is the state of a second pipeline, whose file describes a folder that contains that of the machines. It is owned by
// world.run.
type outerFolder struct {
	version string // of the inner folder, when the file was written
	runs    int
}

// runOuterPipeline runs that pipeline, if the setup has one. No other step may be running.
func (w *world) runOuterPipeline() {
	w.outer.runs++
	switch {
	case w.has(withRootFolder):
		w.applyRootFolder()
	case w.has(withOuterFolder) && !w.emptied.Load(): // a new store has no release that shows which side has changed
		w.releaseOuterFolder()
	}
}

// storedValue returns the value of a key, which is empty if it does not exist.
func (w *world) storedValue(key string) (value string) {
	w.await(progress, recoveryTime, func() error {
		ctx, cancel := context.WithTimeout(w.ctx, requestTimeout)
		defer cancel()
		r, err := w.observer.Get(ctx, key)
		if err == nil && len(r.Kvs) > 0 {
			value = string(r.Kvs[0].Value)
		}
		return err
	})
	return value
}

// applyRootFolder applies an export of the root, which has a key that kvorum has deleted since. The root cannot have releases.
func (w *world) applyRootFolder() {
	const finished = "/kvorum/finished"
	file := fmt.Sprintf(`{%q: "%d", %q: "job"}`, outerPrefix[1:]+"run", w.outer.runs, finished[1:])
	w.checkPruning(rootUser, file, "/")
	if _, err := w.operate(rootUser, file, "apply - /"); err == nil {
		w.tally.add(checked+"pipelines of the root", 1)
	}
	if w.storedValue(finished) != "" {
		w.broken(noLostJob, fmt.Errorf("a pipeline for the root has written %s", finished))
	}
}

// releaseOuterFolder releases a file that still has the first version of the inner folder, and rolls that release back. Both must
// change the outer folder's own key, and leave the inner folder alone.
func (w *world) releaseOuterFolder() {
	const versionKey, runKey = folderPrefix + "version", outerPrefix + "run"
	version, run := w.storedValue(versionKey), fmt.Sprint(w.outer.runs)
	if w.outer.runs == 1 {
		w.outer.version = version
	}
	file := fmt.Sprintf(`{"run": %q, %q: %q}`, run, strings.TrimPrefix(versionKey, outerPrefix), w.outer.version)
	check := func(command, wantRun string) bool {
		if _, err := w.operate(shopUser, file, "%s", command); err != nil {
			return false
		}
		w.tally.add(checked+"releases of the outer folder", 1)
		if got := w.storedValue(runKey); got != wantRun {
			w.broken(containedReleases, fmt.Errorf("after %q, %s is %q instead of %q", command, runKey, got, wantRun))
		}
		// A delayed write of an earlier step may still set a newer version.
		if got := w.storedValue(versionKey); got != version && (got == "" || got == w.outer.version) {
			w.broken(containedReleases, fmt.Errorf("%q has replaced the inner version %q with %q", command, version, got))
		}
		return true
	}
	if check("apply - "+outerPrefix+" --prune --message outer", run) && w.outer.runs > 1 {
		check("release rollback "+outerPrefix+" 1", "1")
	}
}
