package archive

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/lineage"
)

// lineageOf parses a history and its ancestors, such as "cba". "-" is no ID.
func lineageOf(text string, origin lineage.Origin) lineage.Lineage {
	l := lineage.Lineage{Origin: origin}
	for i, name := range strings.Trim(text, "-") {
		if id := (lineage.ID{byte(name-'a'+10) << 4}); i == 0 {
			l.ID = id
		} else {
			l.Ancestors = append(l.Ancestors, lineage.Ancestor{ID: id})
		}
	}
	return l
}

// contentOf returns an archive with a file each hour. "ba:7" is a backup of revision 7 by history b, which was restored
// from a. "a:7+9" are changes up to revision 9, and "a:7!" is a new beginning.
func contentOf(text string) (c Content, end time.Time) {
	files := map[string]int64{}
	end = noon
	for field := range strings.FieldsSeq(text) {
		end = end.Add(time.Hour)
		history, revisions, _ := strings.Cut(field, ":")
		l := lineageOf(history, 0)
		b := Backup{Time: end, History: l.ID, parent: l.Parent(), Begins: strings.HasSuffix(field, "!")}
		if n, _ := fmt.Sscanf(revisions, "%d+%d", &b.After, &b.Revision); n == 1 {
			if b.Revision = b.After; !b.Begins {
				b.After = 0
			}
		}
		files[b.name()], files[b.name()+sumSuffix], files[b.tagName()] = 1, 1, 0
	}
	return complete(files, end), end
}

func TestContent_Branches(t *testing.T) {
	for name, c := range map[string]struct{ files, want string }{
		"empty":                        {"", ""},
		"without IDs":                  {"-:1! -:1 -:1+5", "n5"},
		"upgraded":                     {"-:1 -:1+5 a:5+8", "a8"},
		"restored":                     {"a:1 a:1+9 ba:5! ba:5 ba:5+6", "b6"},
		"restored, no backup yet":      {"a:1 a:1+9 ba:50! ba:50+51", "b9"},
		"restored twice in a row":      {"a:9 ba:5 cb:3", "c3"},
		"restored twice from one":      {"a:9 ba:5 ca:7", "b5 c7"},
		"the original still runs":      {"a:1 a:1+5 ba:5! ba:5 ba:5+9 a:5+6", "b9 a6"},
		"a member without the ID":      {"a:1 a:1+5 -:5+7 -:7 -:7+8 a:8+9", "a9"},
		"an empty server without one":  {"a:1 a:1+5 -:1! -:1 -:1+7 a:5+6", "n7 a6"},
		"the same after an upgrade":    {"-:2 a:2+5 -:1! -:1 a:5+6", "n1 a6"},
		"rolled back past its end":     {"-:1 a:1+21 a:21 -:1! -:1 -:1+41 -:41 -:41+51", "a21 n51"},
		"restored by an older version": {"a:1 a:1+5 -:100! -:100 -:100+101", "a101"},
	} {
		all, _ := contentOf(c.files)
		var got []string
		for _, b := range all.Branches() {
			got = append(got, fmt.Sprint(b.Name[:1], b.State.Revision))
			if own, err := all.Select(b.Name[:3]); err != nil || own.Latest() != b.State {
				t.Errorf("%s: Select(%s) returns %+v, %v", name, b.Name, own.Latest(), err)
			}
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: got %v, want %s", name, got, c.want)
		}
		if _, err := all.Select(""); (err != nil) != (len(got) > 1) {
			t.Errorf("%s: without a choice: %v", name, err)
		}
		if _, err := all.Select("f"); err == nil && c.files != "" {
			t.Errorf("%s: an unknown history is accepted", name)
		}
	}
}

func TestContent_Claim(t *testing.T) {
	const bootstrapped, upgraded, restored = lineage.Bootstrapped, lineage.Upgraded, lineage.Restored
	for name, c := range map[string]struct {
		files, cluster string
		origin         lineage.Origin
		revision       int64
		compared       string // result of Compare; "": unknown
		want           bool
	}{
		"empty":                        {"", "a", bootstrapped, 1, "", true},
		"own":                          {"a:9", "a", bootstrapped, 9, "", true},
		"foreign":                      {"a:1 a:1+9", "b", bootstrapped, 99, "same", false},
		"foreign and upgraded":         {"a:9", "b", upgraded, 99, "", false},
		"restored from elsewhere":      {"a:9", "cb", restored, 99, "", false},
		"restored":                     {"a:9", "ba", restored, 3, "", true},
		"restored and recovered":       {"a:9", "cba", restored, 3, "", true},
		"the ancestor is deleted":      {"ba:9", "ca", restored, 3, "", true},
		"the original":                 {"ba:9", "a", bootstrapped, 3, "", true},
		"new, among files without IDs": {"-:9", "a", bootstrapped, 99, "", false},
		"new, with older members":      {"-:1 -:1+9", "a", bootstrapped, 9, "same", true},
		"upgraded":                     {"-:9", "a", upgraded, 9, "", true},
		"upgraded, but behind":         {"-:9", "a", upgraded, 8, "", false},
		"upgraded, with other changes": {"-:1 -:1+9", "a", upgraded, 99, "other", false},
		"restored from files without":  {"-:9 a:20", "b", restored, 3, "", true},
		"rolled back, upgraded again":  {"a:9 -:100", "b", upgraded, 100, "", true},
		"a member without the ID":      {"a:9", "-", bootstrapped, 9, "", true},
		"an empty server without one":  {"a:9", "-", bootstrapped, 1, "", false},
	} {
		all, _ := contentOf(c.files)
		_, err := all.Claim(Cluster{
			Lineage: lineageOf(c.cluster, c.origin), Revision: c.revision,
			Compare: func(Backup) (same, known bool) { return c.compared == "same", c.compared != "" },
		})
		if (err == nil) != c.want || err != nil && !errors.Is(err, ErrForeign) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestClaim_Expired(t *testing.T) {
	const day = 24 * time.Hour
	for name, c := range map[string]struct {
		files, cluster string
		later          time.Duration
		want           []int64 // revisions of the files that are deleted if one backup is kept
	}{
		"own":                        {"a:1 a:1+2 a:3 a:3+4", "a", 0, []int64{1, 2}},
		"from before the upgrade":    {"-:1 -:1+2 a:3", "a", 0, []int64{1, 2}},
		"the ancestor may still run": {"a:1 a:2 ba:3 ba:4", "ba", 0, []int64{3}},
		"the ancestor has ended":     {"a:1 a:2 ba:3", "ba", 2 * day, []int64{1, 2}},
		"no backup of its own yet":   {"a:1 a:2", "ba", 2 * day, []int64{1}},
		"a branch may still run":     {"a:1 ba:2 a:3", "a", 0, []int64{1}},
		"a branch has ended":         {"a:1 ba:2 ba:2+3 a:4", "a", 2 * day, []int64{1, 2, 3}},
		"a branch is newer":          {"a:1 ba:2 a:3 ba:4", "a", 2 * day, []int64{1}},
		"an unrelated cluster":       {"a:1 b:2 a:3", "a", 2 * day, []int64{1}},
	} {
		all, end := contentOf(c.files)
		l := lineageOf(c.cluster, lineage.Upgraded)
		claim, err := all.Claim(Cluster{Lineage: l, Revision: 99})
		must(t, err)
		var got []int64
		for _, b := range claim.expired(all, Retention{Count: 1}, end.Add(c.later)) {
			got = append(got, b.Revision)
		}
		if slices.Sort(got); !slices.Equal(got, c.want) {
			t.Errorf("%s: deletes %v, want %v", name, got, c.want)
		}
	}
}

func TestArchive_DeletesTags(t *testing.T) {
	inEachStore(t, func(t *testing.T, location string) {
		a := open(t, Options{Location: location})
		claim, err := Content{}.Claim(Cluster{Lineage: lineageOf("ba", lineage.Restored)})
		must(t, err)
		var saved []Backup
		for i := range 3 {
			b, err := a.Save(t.Context(), claim.Tag(Backup{Time: noon, Revision: int64(i)}), writes([]byte("content")))
			must(t, err)
			saved = append(saved, b)
		}
		if all := list(t, a); !slices.Equal(all, saved) {
			t.Errorf("listed %+v, want %+v", all, saved)
		}
		// An earlier version deletes a backup and leaves its tag.
		must(t, a.Delete(t.Context(), Backup{Time: noon}))
		must(t, a.PruneFor(t.Context(), claim, Retention{Count: 1}, noon.Add(2*unfinishedAge)))
		if left := files(t, a); len(left) != 3 || !slices.Contains(left, saved[2].tagName()) {
			t.Errorf("left: %v", left)
		}
	})
}

func FuzzParseTag(f *testing.F) {
	f.Add(Backup{Time: noon, Revision: 7, History: lineage.ID{1}, parent: lineage.ID{2}}.tagName())
	f.Add(Backup{Time: noon, Revision: 7, Pieces: true, Encrypted: true, History: lineage.ID{1}}.tagName())
	f.Fuzz(func(t *testing.T, name string) {
		_, isTag := parseTag(name)
		if _, isBackup := parseName(name); isTag && isBackup {
			t.Errorf("%q is both a tag and a backup", name)
		}
	})
}
