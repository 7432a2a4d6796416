package health

import (
	"strings"
	"testing"
	"time"
)

// withWitness returns a cluster of three, of which the last one is a witness with entries from 1000 on. Logs are the last entries
// of the others as their leader knows them, or without one, as they say themselves; 0 for one that is down.
func withWitness(leads bool, logs ...uint64) *Cluster {
	c := &Cluster{}
	records := []Record{{ID: 3, Name: "w", Witness: true, Answers: true, Facts: &Facts{LogFrom: 1000, Committed: 2000}}}
	for i, last := range logs {
		r := Record{ID: uint64(i + 1), Name: "m" + string(rune('1'+i)), Answers: last > 0}
		if r.Answers {
			r.Facts = &Facts{Committed: last}
		}
		records = append(records, r)
	}
	if leads {
		c.Leader = 1
		records[1].Facts.Logs = map[uint64]uint64{1: 2000, 2: 500, 3: 2000}
	}
	c.SetMembers(records)
	c.Backup = &Backup{}
	c.Judge(time.Now())
	return c
}

func TestWitness_WhatItCannotReplace(t *testing.T) {
	for _, tt := range []struct {
		story       string
		cluster     *Cluster
		title, todo string
	}{
		{"m2 is down and misses much", withWitness(true, 2000, 0), "m2 is down. The cluster does not survive the loss of another member.", "m2 has missed more than the witness keeps"},
		{"m2 has returned, and m1 is down", withWitness(false, 0, 500), "No leader. Writes wait for m1.", "Only m1 has the newest changes"},
		{"the same, but the witness has all that m2 has missed", withWitness(false, 0, 1500), "No leader. Writes wait.", "m1 does not respond"},
	} {
		var titles []string
		for _, todo := range tt.cluster.Todo {
			titles = append(titles, todo.Title)
		}
		if all := strings.Join(titles, "\n"); tt.cluster.Status.Title != tt.title || !strings.Contains(all, tt.todo) {
			t.Errorf("%s: %+v\n%s", tt.story, tt.cluster.Status, all)
		}
	}
}

func TestWitness_HasNoData(t *testing.T) {
	c := scene("vvv")
	c.Members[2].Witness = true
	if v := judge(c); v.Title != "Healthy. The cluster survives the loss of one member." || v.Text != "m3 is a witness: it votes but stores no data." {
		t.Errorf("two members and a witness: %+v", v)
	}
	c = scene("vv")
	c.Members[1].Witness = true
	if v := judge(c); !strings.HasPrefix(v.Text, "Only m1 has the data") {
		t.Errorf("one member and a witness: %+v", v)
	}
}
