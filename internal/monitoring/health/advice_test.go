package health

import (
	"slices"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/system/host"
)

// Each change of a healthy cluster causes exactly the findings below.
func TestWhatToDo_MachinesAndSettings(t *testing.T) {
	measured := func(n int64) *int64 { return &n }
	version := func(text string) *string { return &text }
	for _, tt := range []struct {
		name   string
		change func(*Cluster)
		want   []string
	}{
		{"clocks", func(c *Cluster) {
			c.Members[0].ClockAheadMS, c.Members[1].ClockAheadMS, c.Members[2].ClockAheadMS = measured(0), measured(900), measured(-7200)
		}, []string{"soon The clock of m3 is 7.2s behind"}},
		{"own clock", func(c *Cluster) {
			c.Members[0].ClockAheadMS, c.Members[1].ClockAheadMS, c.Members[2].ClockAheadMS = measured(0), measured(60000), measured(60010)
		}, []string{"soon The clock of m1 is 1m0s behind"}},
		{"machine", func(c *Cluster) { c.Members[1].Machine = &host.Facts{FileSystem: "tmpfs", Swapped: 1 << 30} },
			[]string{"warn m2 keeps its data in memory (tmpfs)", "soon m2 has 1.0 GiB of its memory in swap"}},
		{"election", func(c *Cluster) {
			for i := range c.Members {
				c.Members[i].settings = map[string]string{"election-timeout": "1s"}
			}
			c.Members[1].usualTrip, c.Members[2].usualTrip = 99*time.Millisecond, 120*time.Millisecond
		}, []string{"warn The election timeout of 1s is short for a round trip of 120ms to m3"}},
		{"versions", func(c *Cluster) {
			c.Members[0].Version, c.Members[1].Version, c.Members[2].Version = version("0.9"), version("0.9"), version("0.8")
		}, []string{"soon The members run different versions"}},
		{"settings", func(c *Cluster) {
			c.Members[0].settings, c.Members[2].settings = map[string]string{"enable-v2": "true", "max-txn-ops": "128"}, map[string]string{"enable-v2": "false", "max-txn-ops": "128"}
		}, []string{"soon The members have different values of --enable-v2"}},
		{"a read replica without backups", func(c *Cluster) {
			c.Members[0].settings, c.Members[2].settings = map[string]string{"backup-to": "/b"}, map[string]string{"backup-to": ""}
			c.Members[2].Replica = true
		}, nil},
		{"a majority on one host", func(c *Cluster) {
			for i, kernel := range []string{"a", "b", "a"} {
				c.Members[i].Machine = &host.Facts{Kernel: kernel}
			}
		}, []string{"hint m1 and m3 run on the same host"}},
		{"an address that DNS may still cache", func(c *Cluster) {
			c.Time, c.Members[0].links = Time{time.Now()}, []Link{{To: uint64(c.Members[1].ID), Connected: true}}
			c.Members[1].Started, c.Members[1].PeerURLs = Time{c.Time.Add(-30 * time.Second)}, []string{"https://m2.example.com:2380"}
		}, nil},
		{"an address that stays wrong", func(c *Cluster) {
			c.Time, c.Members[0].links = Time{time.Now()}, []Link{{To: uint64(c.Members[1].ID), Connected: true}}
			c.Members[1].Started, c.Members[1].PeerURLs = Time{c.Time.Add(-2 * time.Minute)}, []string{"https://m2.example.com:2380"}
		}, []string{"soon m1 has not been able to connect to m2 for"}},
		{"four voters", func(c *Cluster) { c.Voters = 4 }, []string{"hint Four voting members survive no more failures than three"}},
		{"no TLS", func(c *Cluster) { c.Members[0].ClientURLs = []string{"http://127.0.0.1:2379", "http://10.0.0.1:2379"} },
			[]string{"hint Connections are not encrypted"}},
		{"an experiment", func(c *Cluster) {
			c.Backup, c.Voters = nil, 2
			for i := range c.Members {
				c.Members[i].PeerURLs, c.Members[i].Machine = []string{"http://127.0.0.1:2380"}, &host.Facts{FileSystem: "tmpfs"}
			}
		}, nil},
	} {
		c := scene("vvv")
		tt.change(c)
		var got []string
		for _, one := range whatToDo(c, time.Now()) {
			got = append(got, one.Level+" "+one.Title)
			if one.Text == "" || one.Commands == nil {
				t.Errorf("%s: no remedy: %+v", tt.name, one)
			}
		}
		if !slices.Equal(got, tt.want) {
			t.Errorf("%s:\ngot  %q\nwant %q", tt.name, got, tt.want)
		}
	}
}

func TestNoBackups_RequiresTheFactsOfAllPossibleLeaders(t *testing.T) {
	for name, tt := range map[string]struct {
		third Member
		want  bool
	}{
		"has no destination":       {Member{Voter: true, facts: &Facts{Version: "v1"}}, true},
		"has a destination":        {Member{Voter: true, facts: &Facts{Version: "v1", Backup: &LastBackup{}}}, false},
		"is down":                  {Member{Voter: true}, false},
		"sends only brief facts":   {Member{Voter: true, facts: &Facts{}}, false},
		"is a witness and is down": {Member{Voter: true, Witness: true}, true},
		"is a replica and is down": {Member{Replica: true}, true},
	} {
		c := scene("vvv")
		c.Members[0].facts, c.Members[1].facts = &Facts{Version: "v1"}, &Facts{Version: "v1"}
		c.Backup, c.Members[2] = nil, tt.third
		c.Todo = aboutSettings(c)
		if slices.Contains(findings(c), "no-backups") != tt.want {
			t.Errorf("the third member %s: %v", name, findings(c))
		}
	}
}

func TestAdvice_ReportsOpenAccessFromOtherMachines(t *testing.T) {
	for _, tt := range []struct{ auth, anonymous, want bool }{{false, true, true}, {true, true, false}, {false, false, false}} {
		c := scene("vvv")
		c.Auth, c.Members[1].Machine = tt.auth, &host.Facts{Exposed: true, Anonymous: tt.anonymous}
		c.Todo = aboutSettings(c)
		if slices.Contains(findings(c), "open-access") != tt.want {
			t.Errorf("%+v: %v", tt, findings(c))
		}
	}
}

func TestShares(t *testing.T) {
	got := shares(map[string][]string{"0.9": {"m1", "m2"}, "": {"m3"}})
	if want := "m1 and m2: 0.9, m3: none"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
