package health

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// scene returns a cluster with TLS and backups, whose members are described by letters: a voter that answers (v) or not
// (x), and a learner (l). The first one leads.
func scene(letters string) *Cluster {
	c := &Cluster{Leader: 1, Revision: 7, Backup: &Backup{}}
	for i, letter := range letters {
		m := Member{ID: ID(i + 1), Name: "m" + string(rune('1'+i)), Voter: letter != 'l', Answers: letter != 'x', PeerURLs: []string{"https://10.0.0.1:2380"}}
		if m.Voter {
			c.Voters++
			if m.Answers {
				c.Answering++
			}
		}
		c.Members = append(c.Members, m)
	}
	c.Needed = c.Voters/2 + 1
	return c
}

func TestJudge(t *testing.T) {
	alarm := func(c *Cluster, name string) *Cluster {
		c.Alarms = append(c.Alarms, Alarm{Member: 1, Alarm: name})
		return c
	}
	spareDown := scene("vvvl")
	spareDown.Members[3].Answers = false
	follower := scene("vvv")
	follower.Following = &Following{Error: "connection refused"}
	election := scene("vvv")
	election.Leader = 0
	for _, tt := range []struct {
		cluster           *Cluster
		level, title, say string // say is a part of the text
	}{
		{scene("vvv"), Good, "Healthy. The cluster survives the loss of one member.", ""},
		{scene("vvvvv"), Good, "Healthy. The cluster survives the loss of two members.", ""},
		{scene("vvvl"), Good, "Healthy. The cluster survives the loss of one member.", ""},
		{spareDown, Good, "Healthy. The cluster survives the loss of one member.", "m4 is down, but has no vote."},
		{follower, Warn, "No changes arrive from the followed cluster.", "stay"},
		{scene("v"), Good, "Healthy, with one member.", "Three members"},
		{scene("vv"), Good, "Healthy. The cluster does not survive the loss of a member.", "Three members"},
		{scene("vvx"), Warn, "m3 is down. The cluster does not survive the loss of another member.", "served normally"},
		{scene("vvvvx"), Warn, "m5 is down. The cluster survives the loss of one more member.", ""},
		{scene("vvvxx"), Warn, "m4 and m5 are down. The cluster does not survive the loss of another member.", ""},
		{scene("vxx"), Bad, "No quorum. Nothing can be written.", "m2 and m3 do not respond. Two of three voting members are needed, m1 responds."},
		{scene("vvxxx"), Bad, "No quorum. Nothing can be written.", "m3, m4 and m5 do not respond. Three of five voting members are needed, m1 and m2 respond."},
		{election, Warn, "No leader. Writes wait.", "electing"},
		{alarm(scene("vvx"), "NOSPACE"), Bad, "Out of space. Writes are rejected.", "deletions"},
		{alarm(alarm(scene("vvv"), "NOSPACE"), "CORRUPT"), Bad, "A member holds different data.", ""},
	} {
		got := judge(tt.cluster)
		if got.Level != tt.level || got.Title != tt.title || !strings.Contains(got.Text, tt.say) {
			t.Errorf("got %+v, want %s %q %q", got, tt.level, tt.title, tt.say)
		}
	}
}

func TestWhatToDo(t *testing.T) {
	now := time.Now()
	if list := whatToDo(scene("vvv"), now); list == nil || len(list) != 0 {
		t.Errorf("a healthy cluster: %v", list)
	}
	c := scene("vxv")
	quota := int64(100)
	c.Space.Quota, c.Space.Used = &quota, 85
	c.Members[0].Certificate = Time{now.Add(50 * time.Hour)}
	c.Members[1].LastAnswer = Time{now.Add(-time.Minute)}
	c.Backup = &Backup{EverySeconds: 60, Last: Time{now.Add(-time.Hour)}}
	c.Alarms = []Alarm{{Member: 3, Alarm: "CORRUPT"}}
	want := []string{
		"bad m3 has different data than the majority",
		"warn m2 has not responded for",
		"warn No backup has been made for",
		"soon 85 % of the quota is used",
		"soon The certificate of m1 expires in two days",
	}
	list := whatToDo(c, now)
	for i, one := range list {
		if i >= len(want) || one.Level+" "+one.Title != want[i] || one.Text == "" || one.Commands == nil {
			t.Errorf("%d: %+v", i, one)
		}
	}
	if len(list) != len(want) {
		t.Errorf("%d things to do, want %d", len(list), len(want))
	}
}

func TestWhatToDo_SaysWhatTheAutopilotDoes(t *testing.T) {
	c := scene("vxv")
	c.Alarms = []Alarm{{Member: 1, Alarm: "NOSPACE"}}
	texts := func() string {
		all := ""
		for _, one := range whatToDo(c, time.Now()) {
			all += one.Text + strings.Join(one.Commands, " ")
		}
		return all
	}
	if all := texts(); !strings.Contains(all, "member remove m2") || !strings.Contains(all, "alarm disarm") {
		t.Errorf("without the autopilot: %s", all)
	}
	c.Autopilot = []Plan[ID]{{"replace-member", 2, "m4 replaces m2"}, {"clear-alarm", 0, "It is cleared"}}
	if all := texts(); !strings.Contains(all, "m4 replaces m2.") || !strings.Contains(all, "It is cleared.") || strings.Contains(all, "member remove m2") || strings.Contains(all, "disarm") {
		t.Errorf("with the autopilot: %s", all)
	}
}

// The members of a new cluster have no names until there is a quorum.
func TestJudge_NewCluster(t *testing.T) {
	initialMembers := func(names ...string) (records []Record) {
		for i, name := range names {
			records = append(records, Record{ID: uint64(i + 1), InitialName: name, PeerURLs: []string{"https://" + name + ".example:2380"}, Answers: i == 0})
		}
		return records
	}
	c := &Cluster{Backup: &Backup{}}
	c.SetMembers(initialMembers("i1", "i2", "i3"))
	c.Judge(time.Now())
	if c.Status.Healthy() || c.Status.Title != "This new cluster waits for i2 and i3: start them." || c.Status.Text != "It works as soon as two members run." {
		t.Errorf("%+v", c.Status)
	}
	if len(c.Todo) != 2 || c.Todo[0].Title != "i2 has not started yet" || !strings.Contains(c.Todo[0].Text, "on i2.example") || len(c.Todo[0].Commands) > 0 {
		t.Errorf("%+v", c.Todo)
	}
	c = &Cluster{}
	c.SetMembers(initialMembers("i1", "i2"))
	if got := judge(c).Title; got != "This new cluster waits for i2: start it." {
		t.Error(got)
	}
	c.Members[0].Name = "i1" // there was a quorum
	if got := judge(c).Title; got != "No quorum. Nothing can be written." {
		t.Error(got)
	}
}

// TestAlarms_AreKnown checks that each alarm of etcd's API has its verdict and its remedy.
func TestAlarms_AreKnown(t *testing.T) {
	for value, name := range pb.AlarmType_name {
		if value == int32(pb.AlarmType_NONE) {
			continue
		}
		if !slices.ContainsFunc(alarms, func(a knownAlarm) bool { return a.kind == name }) {
			t.Errorf("alarms has no row for %s", name)
		}
	}
	c := scene("vvv")
	c.Alarms = []Alarm{{Alarm: "FIRE"}}
	c.Judge(time.Now())
	if c.Status.Healthy() || len(c.Todo) != 1 {
		t.Errorf("an alarm of a newer version: %+v, %+v", c.Status, c.Todo)
	}
}

func TestAlarms_RaisedByHand(t *testing.T) {
	c := scene("vvv")
	quota := int64(100)
	c.Space.Quota, c.Space.Used = &quota, 85
	c.Alarms = []Alarm{{1, "NOSPACE", "client"}}
	c.Judge(time.Now())
	if c.Status.Short != "writes stopped" || len(c.Todo) != 2 || c.Todo[0].Title != "The alarm NOSPACE was raised manually" ||
		!slices.Equal(c.Todo[0].Commands, []string{"kvorum alarm disarm"}) || c.Todo[1].Title != "85 % of the quota is used" {
		t.Errorf("%+v, %+v", c.Status, c.Todo)
	}
	c.Alarms = append(c.Alarms, Alarm{2, "NOSPACE", "cluster"})
	c.Judge(time.Now())
	if c.Status.Short != "out of space" || len(c.Todo) != 2 || c.Todo[1].Title != "The store has reached its quota" {
		t.Errorf("%+v, %+v", c.Status, c.Todo)
	}
	c.Alarms, c.Members[1].diskFull = []Alarm{{0, "NOSPACE", "cluster"}}, true
	c.Judge(time.Now())
	if c.Status.Short != "out of space" || len(c.Todo) != 2 || c.Todo[0].Title != "Disks are almost full: m2" {
		t.Errorf("%+v, %+v", c.Status, c.Todo)
	}
	c.Members[1].diskFull = false
	c.Judge(time.Now())
	if c.Todo[0].Title != "Disks were almost full" || !slices.Equal(c.Todo[0].Commands, []string{"kvorum alarm disarm"}) {
		t.Errorf("after the disks have recovered: %+v", c.Todo)
	}
	c.Alarms = []Alarm{{1, "CORRUPT", "client"}}
	c.Judge(time.Now())
	if c.Status.Short != "data differ" {
		t.Errorf("%+v", c.Status)
	}
}

func TestWhatToDo_UndoesAnAddedMemberWithoutAQuorum(t *testing.T) {
	for _, learner := range []bool{false, true} {
		c := &Cluster{Member: 1, Leader: 1}
		c.SetMembers([]Record{{ID: 1, Name: "m1", Answers: true}, {ID: 2, Learner: learner}})
		c.Judge(time.Now())
		advice := fmt.Sprint(c.Todo)
		if strings.Contains(advice, "member remove") != learner || strings.Contains(advice, "--force-new-cluster") == learner {
			t.Errorf("learner %v: %s", learner, advice)
		}
	}
}
