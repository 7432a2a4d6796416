package health

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestWhatToDo_NamesLinksThatFail(t *testing.T) {
	now := time.Now()
	link := func(connected bool) []Link {
		return []Link{{To: 3, Since: now.Add(-time.Minute), Error: "peer: https://10.0.0.1:2380: connection refused", Connected: connected}}
	}
	for _, tt := range []struct {
		links     map[int]bool // from → connected in the other direction
		level     string
		title, do string
	}{
		{map[int]bool{0: true}, Soon, "m1 has not been able to connect to m3 for", "over connections that m3 opens"},
		{map[int]bool{0: true, 1: true}, Soon, "m1 and m2 have not been able to connect to m3 for", "connection refused"},
		{map[int]bool{0: true, 1: false}, Warn, "m1 and m2 have not been able to connect to m3 for", "m3 cannot connect to m2 either"},
	} {
		c := scene("vvv")
		for from, connected := range tt.links {
			c.Members[from].links = link(connected)
		}
		todo := whatToDo(c, now)
		if len(todo) != 1 || todo[0].Level != tt.level || todo[0].Title != tt.title || !strings.Contains(todo[0].Text, tt.do) ||
			todo[0].Since.IsZero() || todo[0].Commands[0] != "kvorum member update 3 --peer-urls=URL" {
			t.Errorf("got %+v, want %+v", todo, tt)
		}
	}

	c := scene("vvv")
	c.Members[0].links = link(true)
	if v := judge(c); !v.Healthy() || v.Short != "healthy, but m1 cannot connect to m3" {
		t.Errorf("got %+v", v)
	}

	c.Members[2].LoopbackOnly = true
	if text := whatToDo(c, now)[0].Text; !strings.Contains(text, "m3 listens only on a loopback address") || strings.Contains(text, "firewall") {
		t.Errorf("got %s", text)
	}

	// A member that is down is no problem of the network.
	c = scene("vvx")
	c.Members[0].links = link(false)
	if todo := whatToDo(c, now); len(todo) != 1 || !strings.Contains(todo[0].Title, "m3 does not respond") {
		t.Errorf("a member that is down: %+v", todo)
	}
}

// A member that does not reach another one does not know whether it is down. The others do.
func TestSetMembers_LearnsFromOthersWhichMembersAnswer(t *testing.T) {
	c := new(Cluster)
	c.SetMembers([]Record{
		{ID: 1, Name: "m1", Answers: true, Facts: &Facts{}},
		{ID: 2, Name: "m2", Answers: true, Facts: &Facts{Reaches: []uint64{1, 3}}},
		{ID: 3, Name: "m3"},
		{ID: 4, Name: "m4"},
	})
	if !c.Members[2].Answers || c.Members[3].Answers || c.Answering != 3 {
		t.Errorf("got %+v", c.Members)
	}
}

func TestSetMembers_IgnoresOpenConnectionsToASilentMember(t *testing.T) {
	c := newReplay(3).judge(1, func(r []Record) { r[2].Answers, r[2].Silent, r[2].Facts = false, true, nil })
	if c.Status.ID != "degraded" || !slices.Equal(findings(c), []string{"member-down"}) {
		t.Errorf("%+v: %+v", c.Status, c.Todo)
	}
}

func TestWhatToDo_DoesNotBlameTheNetworkForARestart(t *testing.T) {
	refused := func(connected bool) []Link { return []Link{{To: 3, Error: "connection refused", Connected: connected}} }
	slow := func(r *Record, last time.Duration) {
		r.RoundTrip, r.UsualTrip = last, time.Second
		r.Facts.Version, r.Facts.Clock, r.Facts.Settings = "v1", time.Now(), map[string]string{"election-timeout": "1s"}
	}
	for name, edit := range map[string]func([]Record){
		"m3 is stopping": func(r []Record) {
			disconnect(r, 1, 3)
			r[0].Facts.Links, r[0].Facts.Unsettled = refused(false), []uint64{3}
			r[2].Answers, r[2].Facts = false, nil
		},
		"only m2 has reached the restarted m3": func(r []Record) {
			disconnect(r, 1, 3)
			r[0].Facts.Links, r[1].Facts.Unsettled = refused(false), []uint64{3}
			r[2].Answers, r[2].Facts = false, nil
		},
		"m3 has called back": func(r []Record) { r[0].Facts.Links, r[0].Facts.Unsettled = refused(true), []uint64{3} },
		"m3 has no leader yet": func(r []Record) {
			r[2].Facts.Progress, r[0].Facts.Unsettled = &Progress{Starting: true}, []uint64{3}
		},
		"the first pong is late":   func(r []Record) { slow(&r[2], time.Second); r[0].Facts.Unsettled = []uint64{3} },
		"an earlier pong was late": func(r []Record) { slow(&r[2], time.Millisecond) },
	} {
		for _, todo := range newReplay(3).judge(1, edit).Todo {
			if regexp.MustCompile(`firewall|network|timeout`).MatchString(todo.Text) {
				t.Errorf("%s: %+v", name, todo)
			}
		}
	}
}

func TestAddFindingsOf_KeepsWhatOnlyTheMinorityKnows(t *testing.T) {
	minority := newReplay(3).judge(3, func(r []Record) {
		r[0].Answers, r[0].Facts, r[1].Answers, r[1].Facts = false, nil, false, nil
		r[2].Facts.Reaches, r[2].Facts.Links = []uint64{3}, []Link{{To: 1, Error: "peer: tls: bad certificate"}}
	})
	c := newReplay(3).judge(1, func(r []Record) { r[2].Answers, r[2].Silent, r[2].Facts = false, true, nil })
	c.AddFindingsOf(minority)
	if !slices.Equal(findings(c), []string{"member-down", "member-tls-failed"}) {
		t.Errorf("%+v", c.Todo)
	}
}
