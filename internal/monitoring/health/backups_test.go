package health

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestUnsharedBackups_NamesTheMembersThatLackASettledBackup(t *testing.T) {
	older, newer := time.Unix(1000, 0), time.Unix(2000, 0)
	c := new(Cluster)
	add := func(voter bool, seen SeenBackups) {
		name := fmt.Sprint("m", len(c.Members)+1)
		c.Members = append(c.Members, Member{Name: name, Voter: voter, facts: &Facts{Backup: &LastBackup{Seen: seen}}})
	}
	add(true, SeenBackups{Known: true, Newest: newer, Settled: older})
	add(true, SeenBackups{Known: true, Newest: older}) // its listing may be outdated
	add(true, SeenBackups{})                           // it has not listed the directory
	add(false, SeenBackups{Known: true})               // it makes no backups
	if found := aboutUnsharedBackups(c); len(found) > 0 {
		t.Errorf("a false alarm: %+v", found)
	}
	add(true, SeenBackups{Known: true})
	if found := aboutUnsharedBackups(c); len(found) != 1 || !strings.Contains(found[0].Text, "on m1 is missing on m5,") {
		t.Errorf("got %+v", found)
	}
}
