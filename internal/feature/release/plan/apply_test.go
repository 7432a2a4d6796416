package plan

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/feature/release/fileformat"
	"github.com/kvorum/kvorum/internal/feature/release/folder"
)

func parseDocument(t *testing.T, text string) folder.Document {
	t.Helper()
	doc, err := folder.Parse([]byte(text), fileformat.YAML, folder.Options{})
	if err != nil {
		t.Fatal(err)
	}
	return doc
}

// targetOf returns the folder c/ at revision 10, which had the earlier keys before.
func targetOf(stored, earlier string) Target {
	return Target{Folder: parseFolder("c/", stored), Revision: 10, KeysAt: func(int64) Keys {
		if earlier == "compacted" {
			return func(yield func(Key, error) bool) { yield(Key{}, ErrCompacted) }
		}
		return parseFolder("c/", earlier).Keys
	}}
}

func TestApply(t *testing.T) {
	prune, skip := ApplyOptions{Prune: true}, ApplyOptions{Prune: true, TTLs: SkipTTLs}
	for _, test := range []struct {
		name, doc, stored, earlier string
		options                    ApplyOptions
		want                       outcome
		kept, newlines             int
		base                       int64
	}{
		{name: "writes only differences", doc: "{a: 1, b: 2, c: 3}", stored: "a=1 b=1 d=1", kept: 1,
			want: outcome{changes: "c/b=2 +c/c=3"}},
		{name: "creates an empty value", doc: "a:", want: outcome{changes: "+c/a="}},
		{name: "deletes last", doc: "b: 2", stored: "a=1 b=1", options: prune, want: outcome{changes: "c/b=2 -c/a"}},

		{name: "keeps a lease", doc: "a: 2", stored: "a=1@lease", want: outcome{changes: "c/a=2@kept"}},
		{name: "prunes no lease", doc: "a: 1", stored: "a=1 l=1@lease", options: prune, want: outcome{owned: 1}},
		{name: "adds a lease", doc: "keys: {a: {value: 1, lease: 9, ttl: 5}}", stored: "a=1",
			want: outcome{changes: "c/a=1@9"}},
		{name: "accepts any lease", doc: "keys: {a: {value: 1, lease: 9, ttl: 5}}", stored: "a=1@lease"},

		{name: "writes a TTL", doc: "{a: 2, b: 2, c: 1}", stored: "a=1@ttl b=1@ttl c=1@ttl",
			want: outcome{changes: "c/a=2 c/b=2", warnings: []string{losesTTL + ": c/a and 1 more"}}},
		{name: "prunes no TTL", doc: "a: 1", stored: "a=1 t=1@ttl", options: prune,
			want: outcome{owned: 1, expiring: 1}},
		{name: "skips TTLs", doc: "{a: 2, b: 1}", stored: "a=1@ttl b=1@ttl l=1@lease t=1@ttl", options: skip,
			want: outcome{owned: 3, expiring: 2}},

		{name: "replaces a list", doc: "l: [x]", stored: "l=v l/0=a l/1/u=b l/2=c@lease l/name=d", kept: 1,
			want: outcome{changes: "c/l/0=x -c/l -c/l/1/u", owned: 1}},
		{name: "empties a list", doc: "l: []", stored: "l/0=a", want: outcome{changes: "+c/l= -c/l/0"}},

		{name: "{} creates a key", doc: "m: {}", stored: "m2=1", kept: 1, want: outcome{changes: "+c/m="}},
		{name: "{} is idempotent", doc: "m: {}", stored: "m=", options: prune},
		{name: "{} keeps a value", doc: "m: {}", stored: "m=on", kept: 1},
		{name: "{} keeps a folder", doc: "m: {}", stored: "m/a/b=1", kept: 1},
		{name: "{} keeps a directory marker", doc: "m: {}", stored: "m/=", kept: 1},
		{name: "{} yields to the document", doc: "{m: {}, m/a: 1, n: {o: {}}, n/o: 2}",
			want: outcome{changes: "+c/m/a=1 +c/n/o=2"}},
		{name: "{} prunes", doc: "{m: {}, n: {}}", stored: "m=on n/a=1", options: prune,
			want: outcome{changes: "c/m= +c/n= -c/n/a"}},
		{name: "{} prunes no lease", doc: "{m: {}, n: {}}", stored: "m=on@lease n/a=1@lease", options: prune,
			want: outcome{owned: 2}},
		{name: "{} replaces an element", doc: "l: [{}]", stored: "l/0=x", want: outcome{changes: "c/l/0="}},

		{name: "counts newlines", doc: `a: "1\n"`, stored: "a=1", newlines: 1, want: outcome{changes: `c/a=1\n`}},
		{name: "trims", doc: `{a: "1\n", b: "2\n", c: "3\r\n", d: "\0\n"}`, stored: `a=1 b=1\n`,
			options: ApplyOptions{Trim: true}, want: outcome{changes: `c/b=2\n +c/c=3 +c/d=` + "\x00" + `\n`}},

		{name: "detects changes", doc: "{revision: 6, keys: {a: 2, b: 2, c: 1}}", stored: "a=1#6 b=1#7 c=1#7 d=1#7",
			earlier: "a=", options: prune, base: 6, want: outcome{changes: "c/a=2 c/b=2!stale -c/d!stale"}},
		{name: "detects deletions", doc: "{revision: 6, keys: {a: 1, b: 1}}", earlier: "a=", base: 6,
			want: outcome{changes: "+c/a=1!stale +c/b=1"}},
		{name: "force reads no history", doc: "{revision: 6, keys: {a: 1}}", earlier: "a=", base: 6,
			options: ApplyOptions{Force: true}, want: outcome{changes: "+c/a=1"}},
		{name: "compacted", doc: "{revision: 6, keys: {a: 1}}", earlier: "compacted", base: 6,
			want: outcome{changes: "+c/a=1!unchecked"}},
		{name: "another folder", doc: "# kvorum export d/\n{revision: 6, keys: {a: 2}}", stored: "a=1#7",
			want: outcome{changes: "c/a=2", warnings: []string{"an export of d/"}}},
		{name: "a folder that was empty", doc: "{revision: 6, keys: {a: 2}}", stored: "a=1#7",
			want: outcome{changes: "c/a=2", warnings: []string{"there were no keys"}}},
		{name: "a future revision", doc: "{revision: 11, keys: {a: 2}}", stored: "a=1",
			want: outcome{changes: "c/a=2", warnings: []string{"this cluster only 10"}}},
	} {
		t.Run(test.name, func(t *testing.T) {
			p, err := Apply(parseDocument(t, test.doc), targetOf(test.stored, test.earlier), test.options)
			if err != nil {
				t.Fatal(err)
			}
			test.want.check(t, &p.Plan)
			if p.Kept != test.kept || p.Newlines != test.newlines || p.Base != test.base {
				t.Errorf("kept %d, newlines %d, base %d; want %d, %d, %d",
					p.Kept, p.Newlines, p.Base, test.kept, test.newlines, test.base)
			}
		})
	}
}

func TestApply_IgnoresTheRevisionOfAnotherCluster(t *testing.T) {
	target := targetOf("a=1#7", "a=")
	target.Lineage.ID[0] = 2
	doc := parseDocument(t, "# history: "+strings.Repeat("1", 32)+"\nrevision: 6\nkeys: {a: 2}")
	p, err := Apply(doc, target, ApplyOptions{})
	if err != nil {
		t.Fatal(err)
	}
	outcome{changes: "c/a=2", warnings: []string{"another cluster"}}.check(t, &p.Plan)
}

func TestApply_FailsIfKeysCannotBeRead(t *testing.T) {
	now, earlier := targetOf("", "a="), targetOf("", "")
	now.Folder = failing("c/", "a=1")
	earlier.KeysAt = func(int64) Keys { return failing("c/", "a=1").Keys }
	for _, target := range []Target{now, earlier} {
		_, err := Apply(parseDocument(t, "{revision: 6, keys: {b: 1}}"), target, ApplyOptions{})
		if !errors.Is(err, errRead) {
			t.Errorf("the error is %v", err)
		}
	}
}

func TestApply_ReportsMalformedNewValues(t *testing.T) {
	doc := parseDocument(t, `{new.json: "{", old.json: "{", valid.json: "{}", text: "{"}`)
	p, err := Apply(doc, targetOf("old.json={", ""), ApplyOptions{})
	if err != nil || len(p.Malformed) != 1 || p.Malformed[0].Key != "c/new.json" {
		t.Errorf("%v, %v", p.Malformed, err)
	}
}

func TestApplied_ReplacesEachLeaseOnce(t *testing.T) {
	doc := parseDocument(t, "keys: {a: {value: 1, lease: 1, ttl: 5}, b: {value: 1, lease: 1, ttl: 5}, "+
		"c: {value: 1, lease: 2}, d: 1}")
	p, err := Apply(doc, targetOf("", ""), ApplyOptions{})
	if err != nil {
		t.Fatal(err)
	}
	calls := ""
	err = p.ReplaceLeases(func(id, ttl int64) (int64, error) {
		calls += fmt.Sprintf("%d:%d ", id, ttl)
		return id + 1, nil
	})
	if got := describe(p.Changes); err != nil || calls != "1:5 2:1 " || got != "+c/a=1@2 +c/b=1@2 +c/c=1@3 +c/d=1" {
		t.Errorf("%q after the calls %q, %v", got, calls, err)
	}
}

func TestDrift(t *testing.T) {
	for now, want := range map[string]int{
		"a=1#9":       0, // the document's own write
		"a=1 old=1#6": 0,
		"a=2#7":       1,
		"a=1 new=1#7": 1,
		"":            1,
	} {
		if got, err := Drift(parseDocument(t, "a: 1"), 6, parseFolder("c/", now)); got != want || err != nil {
			t.Errorf("%q: %d, %v; want %d", now, got, err, want)
		}
	}
}
