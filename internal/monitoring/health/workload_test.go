package health

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// summarize returns the level, the title and the commands of each finding.
func summarize(all []Todo) (lines []string) {
	for _, f := range all {
		level := f.Level
		if f.Attention {
			level += "!"
		}
		lines = append(lines, strings.Join(append([]string{level + " " + f.Title}, f.Commands...), "; "))
	}
	return lines
}

func TestUsage_NamesTheClientAndTheRemedy(t *testing.T) {
	user := func(name string) ClientName { return ClientName{User: name} }
	usage := Usage{
		Bytes: 900 << 20, BytesMax: 1 << 30,
		Clients: []ClientUsage{
			{ClientName: user("-\x1b$x"), Waiting: 3},
			{ClientName: user("root"), Waiting: 3},
			{ClientName: ClientName{Address: "10.0.0.1"}, Waiting: 3},
			{ClientName: user("leaky"), Leases: 20_000, Watchers: 10_000, WatchersMax: 10_000},
			{ClientName: user("quiet"), Waiting: 0.5},
		},
		Prefixes: []PrefixUsage{
			{Prefix: "/shop/", Bytes: 600 << 20, Sender: user("leaky")},
			{Prefix: "/teams/", Bytes: 300 << 20},
			{Prefix: "/teams/a b/", Bytes: 95 << 20, BytesMax: 100 << 20},
		},
	}
	var got []string
	for _, f := range (Workload{Usage: usage}).Findings() {
		got = append(got, strings.Join(append([]string{f.ID, f.Title}, f.Commands[1:]...), "; "))
	}
	want := []string{
		`prefix-fills-store; /shop/ uses 66 % of the store; kvorum quota set "/shop/" --bytes 512MiB`,
		`prefix-fills-store; /teams/ uses 33 % of the store`,
		`prefix-quota-almost-used; The quota of /teams/a b/ is almost or fully used; ` + CompactCommand + `; ` +
			`kvorum quota set "/teams/a b/" --bytes 200MiB`,
		`client-throttled; Requests of user "-\x1b$x" are being throttled; kvorum user suspend -- $'-\033$x'`,
		`client-throttled; Requests of user root are being throttled`,
		`client-throttled; Requests of client 10.0.0.1 are being throttled`,
		`client-many-leases; There are 20000 leases of user leaky; kvorum quota set --for-user "leaky" --leases 40000`,
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}

func TestUsage_BlamesTheNarrowestPrefix(t *testing.T) {
	for _, tt := range []struct {
		name  string
		large map[string]int64 // MiB
		quota string
		want  string
	}{
		{"not counted", nil, "", `kvorum quota set "/a/" --bytes 512MiB`},
		{"one of many", map[string]int64{"/a/": 900, "/a/b/": 800}, "", `kvorum quota set "/a/b/" --bytes 512MiB`},
		{"two levels", map[string]int64{"/a/": 900, "/a/b/": 900, "/a/b/c/": 700}, "", `kvorum quota set "/a/b/c/" --bytes 512MiB`},
		{"no neighbors", map[string]int64{"/a/": 900, "/a/b/": 800, "/a/b/c/": 800}, "", `kvorum quota set "/a/b/" --bytes 512MiB`},
		{"a minor part", map[string]int64{"/a/": 900, "/a/b/": 300}, "", `kvorum quota set "/a/" --bytes 512MiB`},
		{"within a quota", map[string]int64{"/a/": 900, "/a/bc/": 800}, "/a/b", `kvorum top "/a/"`},
	} {
		u := Usage{Bytes: 900 << 20, BytesMax: 1 << 30, Prefixes: []PrefixUsage{{Prefix: "/a/", Bytes: 900 << 20}}}
		if tt.quota != "" {
			u.Prefixes = append(u.Prefixes, PrefixUsage{Prefix: tt.quota, KeysMax: 10})
		}
		for prefix, mib := range tt.large {
			u.Large = append(u.Large, PrefixUsage{Prefix: prefix, Bytes: mib << 20})
		}
		if got := u.findings(); len(got) != 1 || got[0].Commands[len(got[0].Commands)-1] != tt.want {
			t.Errorf("%s: got %+v, want %s", tt.name, got, tt.want)
		}
	}
}

func TestWorkload_Findings(t *testing.T) {
	const day = 24 * time.Hour
	full := []PrefixUsage{{Prefix: "/a/", Keys: 9, KeysMax: 10}, {Prefix: "/b/", Keys: 8, KeysMax: 10}}
	const quota = ` The quota of /a/ is almost or fully used; kvorum quota list; kvorum quota set "/a/" --keys 20`
	history := func(mib int64, age time.Duration, compacted bool) Workload {
		return Workload{Usage: Usage{Bytes: mib << 20, BytesMax: 1000 << 20}, History: &History{mib << 20, age, compacted}}
	}
	const fills, top = "hint! The history will fill the storage quota ", "; kvorum top --by prefix --sort history"
	for _, tt := range []struct {
		name     string
		workload Workload
		want     string
	}{
		{"idle", Workload{}, ""},
		{"one service", Workload{DownServices: []string{"web"}},
			"hint! The service web has no passing instance; kvorum services web"},
		{"services", Workload{DownServices: []string{"a", "b"}}, "hint! 2 services have no passing instance; kvorum services a"},
		{"a failing instance", Workload{DegradedServices: []string{"web"}},
			"hint! The service web has a failing instance; kvorum services web"},
		{"rejections", Workload{Rejections: []Rejection{{Host: "b"}, {Host: "a\n"}, {Host: "b"}, {Host: "c"}, {Host: "d"}}},
			`hint! A configuration was rejected on "a\n", b, c and 1 more; kvorum machines`},
		{"broken machines", Workload{Rejections: []Rejection{{Host: "a"}, {Host: "b", Broken: true}}},
			`hint! A configuration is broken on b, and was rejected on a; kvorum machines`},
		{"dead jobs", Workload{DeadJobs: []DeadJobs{{"mail", 1}, {"sms", 2}}},
			`hint! 3 dead jobs in the queues mail and sms; kvorum queues dead mail; kvorum queues retry mail`},
		{"a long job", Workload{LongJobs: []LongJob{{Queue: "mail", ID: 7}}},
			`hint! Job 7 in the queue mail runs far longer than usual; kvorum queues claims mail`},
		{"long jobs", Workload{LongJobs: []LongJob{{Queue: "mail", ID: 7}, {Queue: "sms", ID: 1}}},
			`hint! Jobs in the queues mail and sms run far longer than usual; kvorum queues claims mail`},
		{"a team's own quota", Workload{PrefixQuotas: full}, "hint!" + quota},
		{"the same for an operator", Workload{PrefixQuotas: full, Usage: Usage{Prefixes: full}}, "soon" + quota},
		{"leases", Workload{UserQuotas: []ClientUsage{{ClientName: ClientName{User: "kim"}, Leases: 9, LeasesMax: 10}, {Leases: 9}}},
			`hint! The user kim holds 9 of 10 permitted leases; kvorum quota list; kvorum quota set --for-user "kim" --leases 20`},
		{"a growing history", history(100, 10*day, false), fills + "in about 90 days" + top},
		{"a fast growing history", history(100, time.Minute, false), fills + "within a day" + top},
		{"a small history", history(10, time.Minute, false), ""},
		{"a slowly growing history", history(100, 100*day, false), ""},
		{"a history that a client compacts", history(100, 5*time.Minute, true), ""},
		{"a history that was compacted once", history(100, 10*day, true), fills + "in about 90 days" + top},
		{"a history of unknown age", history(100, 0, false), ""},
	} {
		if got := strings.Join(summarize(tt.workload.Findings()), "\n"); got != tt.want {
			t.Errorf("%s:\ngot  %s\nwant %s", tt.name, got, tt.want)
		}
	}
}

func TestRefusals_AreAFindingOnlyWhileTheyRecur(t *testing.T) {
	var log RefusalLog
	now := time.Now()
	found := func() []string {
		c := scene("vvv")
		c.Members[1].facts = &Facts{Refusals: log.Recent(now)}
		return summarize(aboutServing(c))
	}
	for range 3000 { // an election
		now = now.Add(time.Millisecond)
		log.Add(now, RefusedUnavailable)
	}
	if got := found(); got != nil {
		t.Errorf("after one burst: %q", got)
	}
	for range refusalSecondsMin {
		now = now.Add(12 * time.Second)
		log.Add(now, RefusedLogin)
	}
	if got := found(); !slices.Equal(got, []string{"hint! m2 has repeatedly refused to renew leases; kvorum top --by user"}) {
		t.Errorf("after repeated refusals: %q", got)
	}
	now = now.Add(refusalWindow)
	if got := found(); got != nil {
		t.Errorf("after they have ended: %q", got)
	}
}

func TestCatalog_IsAFindingWhenStaleForLong(t *testing.T) {
	c := scene("vvv")
	c.Members[0].facts, c.Members[2].facts = &Facts{CatalogAge: 2 * time.Second}, &Facts{CatalogAge: time.Minute}
	if got := summarize(aboutServing(c)); !slices.Equal(got, []string{"hint! The service catalog of m3 is 1m0s old; kvorum status"}) {
		t.Errorf("got %q", got)
	}
}

func TestWithout_CountsTheRemainingVoters(t *testing.T) {
	for _, tt := range []struct {
		scene   string
		removed int
		want    Quorum
	}{
		{"v", 0, Quorum{0, 1, 0, -1}},
		{"vvx", 1, Quorum{2, 2, 1, -1}},
		{"vvx", 2, Quorum{2, 2, 2, 0}},
		{"vvvl", 3, Quorum{3, 2, 3, 1}},
	} {
		c := scene(tt.scene)
		if got := c.without(&c.Members[tt.removed]); got != tt.want {
			t.Errorf("%s without member %d: %+v, want %+v", tt.scene, tt.removed, got, tt.want)
		}
	}
}
