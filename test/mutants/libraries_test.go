package mutants

import (
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// librariesDir has a folder for each language.
const librariesDir = "clients"

// isInLibrary reports whether the file of a mutant is not compiled by Go, and so cannot be replaced by an overlay.
func (m mutant) isInLibrary() bool { return strings.HasPrefix(m.file, librariesDir+"/") }

// copyLibraries returns a copy of librariesDir with the overlay's changes.
func (o overlay) copyLibraries(t *testing.T, root string) string {
	dir := t.TempDir()
	err := os.CopyFS(filepath.Join(dir, librariesDir), os.DirFS(filepath.Join(root, librariesDir)))
	for name, text := range o {
		if err == nil {
			err = os.WriteFile(filepath.Join(dir, strings.TrimPrefix(name, root)), []byte(text), 0o600)
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	return filepath.Join(dir, librariesDir)
}

// An edit replaces a text in a file of a library, as mutant.edits does.
type edit struct{ file, old, new string }

// inEachLibrary returns the mutants that make one mistake in each language. script names the rule of test/clients that finds them.
func inEachLibrary(name, like, script string, python, node, java edit) (all []mutant) {
	for _, l := range []struct {
		name, dir string
		edit
	}{{"python", "src/kvorum", python}, {"node", "src", node}, {"java", "src/main/java/io/github/kvorum", java}} {
		all = append(all, mutant{
			name: l.name + ": " + name, like: like, file: path.Join(librariesDir, l.name, l.dir, l.file), edits: []string{l.old, l.new},
			foundBy: []suite{{"test/clients", "^TestConformance$/scripted server/" + l.name + "/" + script}},
		})
	}
	return all
}

var libraryMutants = slices.Concat(
	inEachLibrary("the TTL counts from the response to a renewal", "a holder works beside its successor on a slow network",
		"a late renewal",
		edit{"_hold.py", `self._renewed = sent`, `self._renewed = time.monotonic()`},
		edit{"hold.js", `Math.max(renewed, sent)`, `now()`},
		edit{"Hold.java", `renewed = sent;`, `renewed = System.nanoTime();`},
	),
	inEachLibrary("a holder ignores status 410", "the work continues after its lock was deleted",
		"a deleted lock",
		edit{"_hold.py", `error.status == 410`, `error.status == 404`},
		edit{"hold.js", `error.status === 410`, `error.status === 404`},
		edit{"Hold.java", `e.status == 410`, `e.status == 404`},
	),
	inEachLibrary("no part of the TTL is reserved", "the work is still stopping when its successor starts",
		"a late grant",
		edit{"_hold.py", `self._ttl - min(_RESERVE, 0.3 * self._ttl)`, `self._ttl`},
		edit{"hold.js", `ttl - Math.min(3, 0.3 * ttl)`, `ttl`},
		edit{"Hold.java", `ttl.minus(Timing.min(RESERVE_MAX, period.multipliedBy(3)))`, `ttl`},
	),
	inEachLibrary("the TTL counts from the response that grants a lock", "a holder works beside its successor on a slow network",
		"a late grant",
		edit{"_lock.py", `sent + grant.get("waited_ms", 0) / 1000`, `time.monotonic()`},
		edit{"lock.js", `unanswered + (grant.waited_ms ?? 0) / 1000`, `now()`},
		edit{"Lock.java", `unanswered + TimeUnit.MILLISECONDS.toNanos(waitedMillis)`, `System.nanoTime()`},
	),
	inEachLibrary("status 504 is not repeated", "a write fails during an election",
		"transient errors",
		edit{"_transport.py", `status not in (501, 507)`, `status not in (501, 504, 507)`},
		edit{"transport.js", `status !== 501`, `status !== 501 && status !== 504`},
		edit{"Transport.java", `status != 501`, `status != 501 && status != 504`},
	),
	inEachLibrary("a worker gives up its acknowledgement", "a finished job runs again after a long outage",
		"an acknowledgement in a long outage",
		edit{"_worker.py", `, retry_for=math.inf`, ``},
		edit{"worker.js", `, retryFor: Infinity`, ``},
		edit{"Worker.java", `result.retryFor(ChronoUnit.FOREVER.getDuration())`, `result`},
	),
	inEachLibrary("a worker that stops forgets its pending take", "a job loses an attempt without having started",
		"a stop during a take",
		edit{"_worker.py", `, last=self._settle`, `, last=lambda: None`},
		edit{"worker.js", `if (!this.#pendingKey) return;`, `return;`},
		edit{"Worker.java", `if (pendingKey != null) process(take().asFinal());`, ``},
	),
	inEachLibrary("jobs without a response count as refused", "their producer adds them twice",
		"a stop during a batch",
		edit{"_batch.py", `"uncertain" if isinstance(error, UnavailableError) else "refused"`, `"refused"`},
		edit{"batch.js", `error instanceof UnavailableError ? 'uncertain' : 'refused'`, `'refused'`},
		edit{"Batch.java", `e instanceof RejectedException ? Status.REFUSED : Status.UNCERTAIN`, `Status.REFUSED`},
	),
	inEachLibrary("an unhealthy candidate stays until the server withdraws it", "a program that the candidate has cut off never recovers",
		"an unhealthy candidate in an outage",
		edit{"_follower.py", `if state is not _State.UNHEALTHY:`, `if state is _State.REJECTED:`},
		edit{"follower.js", `state !== 'unhealthy'`, `state === 'rejected'`},
		edit{"Follower.java", `next != State.UNHEALTHY`, `next == State.REJECTED`},
	),
	inEachLibrary("each request for a lock has a new ticket", "a waiter loses its place, and waits behind its own entries",
		"a long wait for a lock",
		edit{"_lock.py", `{**entry, "wait"`, `{**entry, "ticket": str(uuid.uuid4()), "wait"`},
		edit{"lock.js", `{ ...entry, wait:`, `{ ...entry, ticket: crypto.randomUUID(), wait:`},
		edit{"Lock.java", `"ticket", ticket,`, `"ticket", UUID.randomUUID(),`},
	),
	inEachLibrary("a subscriber forgets the loss of its store", "a compaction of the new store erases the keys of all programs",
		"a subscriber of a lost store",
		edit{"_subscriber.py", `self._is_lost = 0, True`, `self._is_lost = 0, False`},
		edit{"subscriber.js", `this.#isLost = true;`, ``},
		edit{"Subscriber.java", `isLost = true;`, ``},
	),
)
