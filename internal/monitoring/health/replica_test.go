package health

import (
	"slices"
	"strings"
	"testing"
	"time"
)

func TestReplica_DoesNotChangeTheVerdict(t *testing.T) {
	for _, tt := range []struct {
		story     string
		reporter  ID
		answering []uint64 // 1 to 3 are voters, 4 and 5 replicas
		verdict   string
		tolerance int
		findings  []string
	}{
		{"all run", 4, []uint64{1, 2, 3, 4, 5}, "healthy", 1, nil},
		{"the replicas are down", 1, []uint64{1, 2, 3}, "healthy", 1, []string{"member-down soon"}},
		{"they add no votes", 4, []uint64{1, 4, 5}, "no-quorum", -1, []string{"member-down bad", "no-quorum bad"}},
		{"they reach only each other", 4, []uint64{4, 5}, "replica-isolated", -2, []string{"replica-isolated bad"}},
	} {
		c := &Cluster{Member: tt.reporter, Leader: 1}
		var records []Record
		for i, name := range []string{"m1", "m2", "m3", "r1", "r2"} {
			r := Record{ID: uint64(i + 1), Name: name, Learner: i >= 3, Replica: i >= 3}
			r.Answers = slices.Contains(tt.answering, r.ID)
			if r.Answers && r.Replica != (tt.reporter == 4) { // far from the reporting member
				r.RoundTrip, r.UsualTrip = time.Second, time.Second
				r.Facts = &Facts{Version: "1", Clock: time.Now(), Settings: map[string]string{"election-timeout": "1s"}}
			}
			records = append(records, r)
		}
		c.SetMembers(records)
		c.Judge(time.Now())
		var findings []string
		for _, todo := range c.Todo {
			if todo.Level != Hint {
				findings = append(findings, todo.ID+" "+todo.Level)
			}
		}
		findings = slices.Compact(findings)
		if c.Status.ID != tt.verdict || c.Tolerance != tt.tolerance || !slices.Equal(findings, tt.findings) {
			t.Errorf("%s: %+v, tolerance %d, findings %q", tt.story, c.Status, c.Tolerance, findings)
		}
	}
}

func TestReplica_OfAnotherClusterMustRejoin(t *testing.T) {
	for reason, rejoin := range map[string]bool{
		"cluster ID mismatch": true, "history ID mismatch": true, "connection refused": false,
	} {
		c := &Cluster{Member: 2}
		facts := &Facts{Links: []Link{{To: 1, Error: reason}}}
		c.SetMembers([]Record{{ID: 1, Name: "m1"}, {ID: 2, Name: "r1", Learner: true, Replica: true, Answers: true, Facts: facts}})
		c.Judge(time.Now())
		if text := c.Todo[0].Text; strings.Contains(text, "rejoin") != rejoin || strings.Contains(text, "network") == rejoin {
			t.Errorf("%s: %s", reason, text)
		}
	}
}
