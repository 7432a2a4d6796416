package plan

import (
	"errors"
	"testing"
)

// differencesOf returns the keys whose revisions differ between two folders.
func differencesOf(from, to Folder) Differences {
	return func(yield func(Difference, error) bool) {
		more := true
		err := Join(from, to, func(name string, from, to Key) {
			more = more && (from.Revision == to.Revision || yield(Difference{name, from, to}, nil))
		})
		if more && err != nil {
			yield(Difference{}, err)
		}
	}
}

func TestRestore(t *testing.T) {
	for _, test := range []struct {
		name, at, until, now string // without now, until is the current state
		ttls                 TTLs
		want                 outcome
		later                int
	}{
		{name: "undoes changes", at: "changed=1 deleted=1 empty= same=1", until: "changed=2#6 new=#6 same=1#6",
			want: outcome{changes: "changed=1 +deleted=1 +empty= -new"}},
		{name: "skips leases", at: "ended=1@lease freed=1@lease", until: "freed=2#6 held=1@lease#6",
			want: outcome{owned: 3}},
		{name: "deletes the later leased keys of a queue", at: "ns/kvorum/queues/q/delays/1=1@lease",
			until: "ns/kvorum/queues/q/delays/1=2@lease#6 ns/kvorum/queues/q/delays/2=1@lease#6",
			want:  outcome{changes: "-ns/kvorum/queues/q/delays/2", owned: 1}},
		{name: "restores TTLs", at: "gone=1@ttl", until: "new=1@ttl#6",
			want: outcome{changes: "+gone=1", owned: 1, expiring: 1, warnings: []string{losesTTL + ": gone"}}},
		{name: "leaves a refreshed TTL", at: "t=1@ttl", until: "t=1@ttl#6"},
		{name: "skips TTLs", at: "gone=1@ttl", until: "new=1@ttl#6", ttls: SkipTTLs,
			want: outcome{owned: 2, expiring: 2}},
		{name: "skips later changes", at: "a=1 b=1 c=1", until: "a=2#6 b=2#6 c=2#6", now: "a=2#6 b=3#7", later: 2,
			want: outcome{changes: "a=1"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			var later Differences
			if test.now != "" {
				later = differencesOf(parseFolder("", test.until), parseFolder("", test.now))
			}
			p, err := Restore("", differencesOf(parseFolder("", test.at), parseFolder("", test.until)), later, test.ttls)
			if err != nil {
				t.Fatal(err)
			}
			test.want.check(t, &p.Plan)
			if p.Later != test.later {
				t.Errorf("%d keys were changed later, want %d", p.Later, test.later)
			}
		})
	}
}

func TestRestore_FailsIfKeysCannotBeRead(t *testing.T) {
	none := parseFolder("", "")
	good, bad := differencesOf(none, none), differencesOf(none, failing("", "a=1"))
	for _, pair := range [][2]Differences{{good, bad}, {bad, good}} {
		if _, err := Restore("", pair[0], pair[1], ChangeTTLs); !errors.Is(err, errRead) {
			t.Errorf("the error is %v", err)
		}
	}
}
