package health

import (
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
