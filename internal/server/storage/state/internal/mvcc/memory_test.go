package mvcc

import (
	"fmt"
	"testing"
	"unsafe"
)

func TestOldRoots_AreKeptOnlyWhileReadersSearchThem(t *testing.T) {
	const limit, each = 16 * unusedRootsBytes, unusedRootsBytes / 4
	var roots oldRoots
	var revision Revision
	push := func(n int, searched bool, want int64) {
		t.Helper()
		for range n {
			revision++
			if searched {
				roots.at(revision)
			}
			roots.push(&oldRoot{from: revision, to: revision, bytes: each}, limit)
		}
		if roots.bytes != want {
			t.Errorf("at revision %d: %d bytes, want %d", revision, roots.bytes, want)
		}
	}
	push(100, false, unusedRootsBytes)
	push(100, true, limit)
	push(limit/each-1, false, limit)
	push(1, false, unusedRootsBytes)
}

func TestRecent_LimitsTheNumberOfSmallValues(t *testing.T) {
	s := emptyStore(t)
	w := s.Begin(noRows{})
	for i := range recentVersions + 1 {
		key := fmt.Append(nil, i)
		w.Warm([][]byte{nil, key, []byte("0")})
		w.Put(key, key, 0)
		w.Seal(nil)
	}
	w.Publish()
	cached := func(key string) bool { return s.index.find([]byte(key)).head.Load().cached() != nil }
	if cached("0") || !cached("1") {
		t.Errorf("cached: the first value %t, the second %t", cached("0"), cached("1"))
	}
}

func TestVersions_AreSmallAndFoundInLogarithmicTime(t *testing.T) {
	if size := unsafe.Sizeof(laterVersion{}); size > 64 {
		t.Errorf("a version has %d bytes", size)
	}
	r, _ := newRecord([]byte("key"), Position{Main: 1}, meta{create: 1, number: 1}, "")
	var undo undoLog
	jump := func(v *version) *version { return undo.version(v.links().jump) }
	for n := int64(2); n < 1<<12; n++ {
		v := newVersion(Position{Main: Revision(n)}, meta{create: 1, number: n, lease: n % 2}, "")
		undo.push(r, v, false)
		jumps := 0
		for ; jump(v) != nil; v, jumps = jump(v), jumps+1 {
			if span := v.main - jump(v).main; span != 1<<v.reach-1 || jumps > 12 {
				t.Fatalf("jump %d from version %d spans %d versions, and has the reach %d", jumps, n, span, v.reach)
			}
		}
	}
}
