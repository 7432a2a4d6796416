package health

import (
	"strings"
	"testing"
	"time"
)

func TestWhatToDo_OldFormat(t *testing.T) {
	for _, tt := range []struct {
		name   string
		change func(*Cluster)
		level  string
		want   string // the end of the text
	}{
		{"held", func(c *Cluster) { c.Members[1].holdsFormat = true }, Hint, "remove --hold-format from the settings of m2."},
		{"dead", func(c *Cluster) { c.Members[2].Answers = false }, Soon, "Start m3, or remove members that are permanently lost."},
		{"never started", func(c *Cluster) { c.Members[2].Answers, c.Members[2].Name = false, "" }, Soon, "Start 3, or remove members that are permanently lost."},
		{"earlier version", func(c *Cluster) {
			for i, version := range []string{"1.0", "0.9", "0.9"} {
				c.Members[i].Version = &version
			}
		}, Soon, "Upgrade m2 and m3."},
		{"dead, and held", func(c *Cluster) { c.Members[1].holdsFormat, c.Members[2].Answers = true, false }, Soon, "from the settings of m2."},
	} {
		c := scene("vvv")
		tt.change(c)
		find := func() (found *Todo) {
			for _, one := range whatToDo(c, time.Now()) {
				if one.Title == "The data is held in an old format" {
					found = &one
				}
			}
			return found
		}
		if one := find(); one != nil {
			t.Errorf("%s: the leader has not announced it: %+v", tt.name, one)
		}
		c.Autopilot = []Plan[ID]{{"raise-format", 0, "The data stays in format 5: REASON"}}
		if one := find(); one == nil || one.Level != tt.level || !strings.Contains(one.Text, "REASON.") || !strings.HasSuffix(one.Text, tt.want) {
			t.Errorf("%s: %+v", tt.name, one)
		}
	}
}
