package mvcc

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/server/storage/state/internal/table"
	"github.com/kvorum/kvorum/internal/testenv"
)

type noRows struct{}

func (noRows) Append(key, head, tail []byte) {}

func emptyStore(t testing.TB) *Store {
	s, err := Open(table.NewMemory(), 1, NeverCompacted, Options{ValueCacheBytes: 1 << 30})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// wantLevel computes a level from the keys alone.
func wantLevel(folder string, keys []string) (entries []string) {
	counts := map[string]int{}
	for _, k := range keys {
		if !strings.HasPrefix(k, folder) {
			continue
		}
		if name, _, nested := strings.Cut(k[len(folder):], "/"); nested {
			k = folder + name + "/"
			if counts[k]++; counts[k] > 1 {
				continue
			}
			k += "*"
		}
		entries = append(entries, k)
	}
	for i, e := range entries {
		if k, isFolder := strings.CutSuffix(e, "*"); isFolder {
			entries[i] = fmt.Sprintf("%s %d", k, counts[k])
		}
	}
	return entries
}

func levelEntries(t *testing.T, l *Level, page int) (entries []string) {
	t.Helper()
	for len(entries) < l.Len() {
		next, err := l.Page(len(entries), page)
		if err != nil {
			t.Fatal(err)
		}
		if len(next) == 0 {
			t.Fatalf("the level ends after %d of %d entries", len(entries), l.Len())
		}
		for _, e := range next {
			if at := l.Find(e.Key); at != len(entries) {
				t.Fatalf("%s is entry %d, Find returns %d", e.Key, len(entries), at)
			}
			if e.Folder {
				e.Key = fmt.Sprintf("%s %d", e.Key, e.Keys)
			}
			entries = append(entries, e.Key)
		}
	}
	return entries
}

func TestLevel_EqualsKeys(t *testing.T) {
	seed := testenv.Seed(t)
	random := rand.New(rand.NewPCG(seed, 0))
	names := []string{"a", "a!", "b", "cc", "\xff", "", "d\xff"}
	s := emptyStore(t)
	keys := map[Revision][]string{}
	exists := map[string]bool{}
	for range 40 {
		w := s.Begin(noRows{})
		for range 40 {
			var parts []string
			for range 1 + random.IntN(4) {
				parts = append(parts, names[random.IntN(len(names))]+fmt.Sprint(random.IntN(3)))
			}
			if random.IntN(9) == 0 {
				parts = append(parts, "")
			}
			key := strings.Join(parts, "/")
			if exists[key] && random.IntN(2) == 0 {
				w.Delete(key)
				delete(exists, key)
			} else {
				w.Put([]byte(key), []byte("value"), 0)
				exists[key] = true
			}
			w.Seal(nil)
		}
		v := w.Publish()
		for k := range exists {
			keys[v.Revision] = append(keys[v.Revision], k)
		}
		slices.Sort(keys[v.Revision])
	}

	now := s.View()
	s.oldRoots.push(&oldRoot{}, -1) // so that views of older revisions have to rebuild
	for at, keys := range keys {
		v := now.At(at)
		for _, folder := range []string{"", "a0/", "b1/a2/", "\xff0/", "missing/"} {
			l, err := v.Level(folder, []Span{{Key: []byte(""), End: []byte{0}}})
			if err != nil {
				t.Fatal(err)
			}
			want := wantLevel(folder, keys)
			if got := levelEntries(t, l, 1+random.IntN(20)); !slices.Equal(got, want) {
				t.Fatalf("%q at %d:\ngot  %q\nwant %q", folder, at, got, want)
			}
			prefix := strings.TrimSuffix(folder, "/")
			if l, err = v.Below(prefix, []Span{{Key: []byte(""), End: []byte{0}}}); err != nil {
				t.Fatal(err)
			}
			below := slices.DeleteFunc(slices.Clone(keys), func(k string) bool { return !strings.HasPrefix(k, prefix) })
			if got := levelEntries(t, l, 7); !slices.Equal(got, below) {
				t.Fatalf("below %q at %d:\ngot  %q\nwant %q", prefix, at, got, below)
			}

			// The same in two parts, with a gap.
			one, two := "a1/b", "b0/a1"
			var seen []string
			for _, k := range keys {
				if k < one || k >= two {
					seen = append(seen, k)
				}
			}
			l, err = v.Level(folder, []Span{{Key: []byte(""), End: []byte(one)}, {Key: []byte(two), End: []byte{0}}})
			if err != nil {
				t.Fatal(err)
			}
			if got, want := levelEntries(t, l, 7), wantLevel(folder, seen); !slices.Equal(got, want) {
				t.Fatalf("%q at %d without [%s, %s):\ngot  %q\nwant %q", folder, at, one, two, got, want)
			}
		}
	}
}

func TestVersions_DeletedAndDifferences(t *testing.T) {
	s := emptyStore(t)
	put := func(key, value string) { // each at a revision of its own
		w := s.Begin(noRows{})
		w.Put([]byte(key), []byte(value), 0)
		w.Seal(nil)
		w.Publish()
	}
	remove := func(key string) {
		w := s.Begin(noRows{})
		w.Delete(key)
		w.Seal(nil)
		w.Publish()
	}
	put("a", "1")    // 2
	put("b", "long") // 3
	put("a", "22")   // 4
	remove("b")      // 5
	put("c", "")     // 6
	remove("a")      // 7
	put("a", "333")  // 8

	all := Span{Key: []byte{}, End: []byte{0}}
	describe := func(made Version) string {
		if made.Deleted {
			return fmt.Sprintf("%s %d deleted", made.Key, made.Revision)
		}
		return fmt.Sprintf("%s %d %d bytes", made.Key, made.Revision, made.Size)
	}
	versions := func(v View, key string) (list []string) {
		for made := range v.Versions([]byte(key)) {
			list = append(list, describe(made))
		}
		return list
	}
	expect := func(what string, got []string, want ...string) {
		t.Helper()
		if !slices.Equal(got, want) {
			t.Errorf("%s:\ngot  %q\nwant %q", what, got, want)
		}
	}
	v := s.View()
	expect("versions of a", versions(v, "a"), "a 8 3 bytes", "a 7 deleted", "a 4 2 bytes", "a 2 1 bytes")
	expect("versions of a at 6", versions(v.At(6), "a"), "a 4 2 bytes", "a 2 1 bytes")
	expect("versions of c", versions(v, "c"), "c 6 0 bytes")

	var deleted []string
	anyKey := func(string) bool { return true }
	for _, made := range v.At(7).Deleted(all, 8, 5, anyKey) {
		deleted = append(deleted, describe(made))
	}
	expect("deleted at 7", deleted, "a 7 deleted", "b 5 deleted")
	if found := v.At(7).Deleted(all, 7, 1, anyKey); len(found) != 1 || found[0].Key != "b" {
		t.Errorf("deleted below 7: %v", found)
	}

	var changed []string
	v.Differences(all, "", 3, func(d *Difference) bool {
		changed = append(changed, fmt.Sprintf("%s: %d to %d", d.Key, d.From.Revision, d.To.Revision))
		return true
	})
	expect("changes from 3", changed, "a: 2 to 8", "b: 3 to 0", "c: 0 to 6")
	changed = nil
	v.At(7).Differences(all, "a", 4, func(d *Difference) bool {
		changed = append(changed, d.Key)
		return true
	})
	expect("changes behind a", changed, "b", "c")

	w := s.Begin(noRows{})
	w.Compact(7)
	v = w.Publish()
	expect("versions of a after compaction", versions(v, "a"), "a 8 3 bytes")
	expect("versions of b after compaction", versions(v, "b"))
	expect("versions of c after compaction", versions(v, "c"), "c 6 0 bytes")
}

// A folder with a million keys and a thousand folders is listed in microseconds.
func BenchmarkLevel(b *testing.B) {
	s := emptyStore(b)
	w := s.Begin(noRows{})
	for i := range 1_000_000 {
		w.Put(fmt.Appendf(nil, "/flat/%08d", i), nil, 0)
	}
	for i := range 100_000 {
		w.Put(fmt.Appendf(nil, "/folders/%04d/%02d", i/100, i%100), nil, 0)
	}
	w.Seal(nil)
	v := w.Publish()
	for _, folder := range []string{"", "/flat/", "/folders/"} {
		b.Run("of="+folder, func(b *testing.B) {
			for b.Loop() {
				l, err := v.Level(folder, []Span{{Key: []byte{}, End: []byte{0}}})
				if err != nil {
					b.Fatal(err)
				}
				if _, err := l.Page(l.Len()/2, 200); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
