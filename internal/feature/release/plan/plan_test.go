package plan

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// parseKeys reads keys such as "a=1 b=2@lease c=3@ttl d=4#9". The revision follows #, and is 5 by default.
func parseKeys(prefix, state string) (keys []Key) {
	for item := range strings.FieldsSeq(state) {
		item, revision, given := strings.Cut(item, "#")
		pair, owner, _ := strings.Cut(item, "@")
		name, value, _ := strings.Cut(pair, "=")
		k := Key{Name: prefix + name, Value: []byte(strings.ReplaceAll(value, `\n`, "\n")), Revision: 5}
		if given {
			k.Revision, _ = strconv.ParseInt(revision, 10, 64)
		}
		k.Lease, k.Expires = map[string]int64{"lease": 7, "other": 8}[owner], owner == "ttl"
		keys = append(keys, k)
	}
	return keys
}

func parseFolder(prefix, state string) Folder { return Folder{prefix, List(parseKeys(prefix, state))} }

var errRead = errors.New("read failed")

// failing yields keys, and then errRead.
func failing(prefix, state string) Folder {
	return Folder{prefix, func(yield func(Key, error) bool) {
		for _, k := range parseKeys(prefix, state) {
			if !yield(k, nil) {
				return
			}
		}
		yield(Key{}, errRead)
	}}
}

// describe writes changes as "+created=1 updated=2@7 kept=3@kept -deleted conflicting=4!stale".
func describe(changes []Change) string {
	var items []string
	for _, c := range changes {
		item := c.Key + "=" + strings.ReplaceAll(string(c.Value), "\n", `\n`)
		switch {
		case c.Delete:
			item = "-" + c.Key
		case c.Revision == 0:
			item = "+" + item
		}
		if c.KeepLease {
			item += "@kept"
		}
		if c.Lease != 0 {
			item += fmt.Sprint("@", c.Lease)
		}
		if c.Conflict != None {
			item += "!" + c.Conflict.String()
		}
		items = append(items, item)
	}
	return strings.Join(items, " ")
}

// outcome is what a test expects of a Plan. Each warning is a part of the real one.
type outcome struct {
	changes         string
	owned, expiring int
	warnings        []string
}

func (want outcome) check(t *testing.T, p *Plan) {
	t.Helper()
	if got := describe(p.Changes); got != want.changes {
		t.Errorf("the changes are %q, want %q", got, want.changes)
	}
	if p.Owned != want.owned || p.Expiring != want.expiring {
		t.Errorf("%d keys are skipped, %d with a TTL; want %d and %d", p.Owned, p.Expiring, want.owned, want.expiring)
	}
	if !slices.EqualFunc(p.Warnings, want.warnings, strings.Contains) {
		t.Errorf("the warnings are %q, want %q", p.Warnings, want.warnings)
	}
}

func TestJoin_VisitsEachNameOnce(t *testing.T) {
	for _, test := range []struct{ left, right, want string }{
		{"", "", ""},
		{"a=1", "", "a:1,"},
		{"", "a=1", "a:,1"},
		{"a=1 c=1 e=1", "b=2 c=2 d=2 f=2", "a:1, b:,2 c:1,2 d:,2 e:1, f:,2"},
		{"=1 a=1", "=2 a/=2", ":1,2 a:1, a/:,2"},
	} {
		var got []string
		err := Join(parseFolder("z/", test.left), parseFolder("long/", test.right), func(name string, l, r Key) {
			got = append(got, fmt.Sprintf("%s:%s,%s", name, l.Value, r.Value))
		})
		if err != nil || strings.Join(got, " ") != test.want {
			t.Errorf("%q and %q: %q, %v; want %q", test.left, test.right, got, err, test.want)
		}
	}
}

// A key that could not be read must not be taken for a missing one.
func TestJoin_StopsAtAnError(t *testing.T) {
	good := parseFolder("", "a= b= c=")
	for _, pair := range [][2]Folder{{failing("", "a="), good}, {good, failing("", "a=")}} {
		var visited []string
		err := Join(pair[0], pair[1], func(name string, _, _ Key) { visited = append(visited, name) })
		if !errors.Is(err, errRead) || !slices.Equal(visited, []string{"a"}) {
			t.Errorf("visited %q, %v", visited, err)
		}
	}
}

func TestPlan_ReviewsDestructiveChangesFirst(t *testing.T) {
	p := Plan{Changes: []Change{
		{Key: "a"}, {Key: "b", Delete: true}, {Key: "c", Conflict: Differs}, {Key: "d", Delete: true, Conflict: Stale},
	}}
	if got, want := describe(slices.Collect(p.ForReview())), "+c=!differs -d!stale -b +a="; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if diff := cmp.Diff([]string{"d"}, p.Conflicts(Stale)); diff != "" {
		t.Error(diff)
	}
}
