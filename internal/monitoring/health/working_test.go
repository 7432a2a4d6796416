package health

import (
	"encoding/json"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/system/host"
)

// replay is a cluster that is sampled once a second. Member 1 leads, and each second commits ten entries.
type replay struct {
	samples  []Sample
	trackers []Tracker
	match    []uint64
	idle     bool
}

// run passes some seconds. fault may change the state before each sample.
func (r *replay) run(seconds int, fault func(*replay)) {
	for range seconds {
		index := r.samples[0].Last
		if !r.idle {
			index += 10
		}
		for i := range r.samples {
			r.samples[i] = Sample{Leader: 1, Leads: i == 0, Last: index, Committed: index, Applied: index, Members: "a"}
			r.match[i] = index
		}
		if fault != nil {
			fault(r)
		}
		for i := 1; i < len(r.samples); i++ {
			r.samples[0].Followers = append(r.samples[0].Followers, Follower{ID: uint64(i + 1), Match: r.match[i]})
		}
		for i, s := range r.samples {
			r.trackers[i].Observe(s)
		}
	}
}

// newReplay returns a cluster that has been healthy up to index 100.
func newReplay(size int) *replay {
	r := &replay{samples: make([]Sample, size), trackers: make([]Tracker, size), match: make([]uint64, size)}
	r.run(10, nil)
	return r
}

// judge returns the verdict of a member. edit may change the records.
func (r *replay) judge(by int, edit func([]Record)) *Cluster {
	var records []Record
	for i, s := range r.samples {
		f := &Facts{Term: 2, Committed: s.Committed, Progress: r.trackers[i].Progress(s)}
		for other := range r.samples {
			f.Reaches = append(f.Reaches, uint64(other+1))
		}
		if i == 0 {
			f.Logs = map[uint64]uint64{}
			for other, match := range r.match {
				f.Logs[uint64(other+1)] = match
			}
		}
		name := "m" + strconv.Itoa(i+1)
		records = append(records, Record{
			ID: uint64(i + 1), Name: name, PeerURLs: []string{"https://" + name + ":2380"}, Answers: true, Facts: f,
		})
	}
	if edit != nil {
		edit(records)
	}
	c := &Cluster{Member: ID(by), Leader: ID(r.samples[by-1].Leader), Backup: &Backup{}}
	c.SetMembers(records)
	c.Judge(time.Now())
	return c
}

func disconnect(records []Record, a, b uint64) {
	for from, to := range map[uint64]uint64{a: b, b: a} {
		f := records[from-1].Facts
		f.Reaches = slices.DeleteFunc(f.Reaches, func(id uint64) bool { return id == to })
	}
}

func findings(c *Cluster) (ids []string) {
	for _, t := range c.Todo {
		ids = append(ids, t.ID)
	}
	return ids
}

func TestVerdict_CountsOnlyWorkingVoters(t *testing.T) {
	stuck := func(r *replay) { r.match[2], r.samples[2].Committed, r.samples[2].Applied = 100, 100, 100 }
	cutOff := func(r *replay) { r.samples[2].Leader = 0 }
	resumed := func(r []Record) { r[2].Facts.Unsettled = []uint64{1, 2} }
	oldVersion := func(ids ...int) func([]Record) {
		return func(records []Record) {
			for _, id := range ids {
				records[id-1].Facts.Progress = nil
			}
		}
	}
	for _, tt := range []struct {
		name          string
		idle          bool
		seconds, by   int
		fault         func(*replay)
		edit          func([]Record)
		verdict, todo string // todo is the IDs, and text a part of all that is printed
		text          string
		tolerance     int
	}{
		{name: "busy", seconds: 60, verdict: "healthy", tolerance: 1},
		{name: "idle", idle: true, seconds: 60, verdict: "healthy", tolerance: 1},
		{name: "far behind but advancing", seconds: 60, verdict: "healthy", tolerance: 1, fault: func(r *replay) {
			r.match[2] /= 2
			r.samples[2].Committed, r.samples[2].Applied = r.match[2], r.match[2]
		}},
		{name: "short stall", seconds: 4, fault: stuck, verdict: "healthy", tolerance: 1},
		{name: "short suspicion", seconds: 2, fault: cutOff, verdict: "healthy", tolerance: 1},
		{name: "late facts", seconds: 9, verdict: "healthy", tolerance: 1, edit: func(r []Record) { r[2].Facts = nil }},
		{name: "old followers", seconds: 9, edit: oldVersion(2, 3), verdict: "healthy", tolerance: 1},
		{name: "old leader", seconds: 9, by: 2, edit: oldVersion(1), verdict: "healthy", tolerance: 1},

		{name: "former leader has resumed", seconds: 4, fault: func(r *replay) { r.samples[2].Leader = 3 }, edit: resumed,
			verdict: "healthy", tolerance: 1},
		{name: "asked at a former leader that has resumed", seconds: 6, verdict: "healthy", tolerance: 1,
			fault: func(r *replay) {
				r.samples[1].Leader, r.samples[1].Members = 3, "b"
				r.samples[2].Leader, r.samples[2].Members = 3, "b"
			},
			edit: func(r []Record) { r[0].Facts.Unsettled = []uint64{2, 3} }},
		{name: "behind after a pause", seconds: 6, fault: stuck, edit: resumed, verdict: "degraded",
			todo: "member-catching-up"},
		{name: "behind, and only a follower has reconnected", seconds: 6, fault: stuck, verdict: "degraded",
			todo: "member-catching-up", edit: func(r []Record) {
				disconnect(r, 1, 3)
				r[1].Facts.Unsettled, r[2].Answers, r[2].Facts = []uint64{3}, false, nil
			}},
		{name: "other history after a pause", seconds: 1, verdict: "split", todo: "member-diverged",
			edit: func(r []Record) { resumed(r); r[0].Facts.History[0], r[2].Facts.History[0] = 1, 2 }},

		{name: "stalled log", seconds: 6, fault: stuck, verdict: "degraded", todo: "member-log-stalled", text: "MTU"},
		{name: "restoring a snapshot", seconds: 6, fault: stuck, verdict: "degraded", todo: "member-catching-up",
			edit: func(r []Record) { r[2].Facts.Restoring = true }},
		{name: "out of space", seconds: 6, fault: stuck, verdict: "degraded", todo: "member-out-of-space", text: "5 MiB",
			edit: func(r []Record) { r[2].Facts.DiskMissing = 5 << 20 }},
		{name: "stalled old follower", seconds: 6, fault: stuck, edit: oldVersion(3), verdict: "degraded",
			todo: "member-log-stalled"},
		{name: "rolled back while idle", idle: true, seconds: 6, verdict: "degraded", todo: "member-log-stalled",
			text:  "kvorum rejoin --join https://m1:2380,https://m2:2380",
			fault: func(r *replay) { r.samples[2].Committed, r.samples[2].Applied = 80, 80 }},
		{name: "stalled, and another is down", seconds: 6, fault: stuck, verdict: "writes-stalled", tolerance: -1,
			todo: "member-log-stalled member-down", text: "m2 is down; m3 does not store new entries.",
			edit: func(r []Record) {
				r[1].Answers, r[1].Facts = false, nil
				r[0].Facts.Reaches, r[2].Facts.Reaches = []uint64{1, 3}, []uint64{1, 3}
			}},
		{name: "cut off from the leader", seconds: 4, fault: cutOff, verdict: "degraded", todo: "member-leaderless"},
		{name: "asked while cut off from the leader", seconds: 4, by: 3, fault: cutOff, verdict: "degraded",
			todo: "member-leaderless", edit: func(r []Record) { r[0].Answers, r[0].Facts = false, nil }},
		{name: "followers are apart", seconds: 1, edit: func(r []Record) { disconnect(r, 2, 3) }, verdict: "degraded",
			todo: "link-down", text: "m2 and m3 are not connected"},
		{name: "asked while apart from the other follower", seconds: 1, by: 2, verdict: "degraded", todo: "link-down",
			edit: func(r []Record) { disconnect(r, 2, 3); r[2].Answers, r[2].Facts = false, nil }},
		{name: "snapshot", seconds: 1, verdict: "degraded", todo: "member-catching-up",
			edit: func(r []Record) { r[0].Facts.Progress.Snapshots = []uint64{3} }},
		{name: "apply hangs", seconds: 6, fault: func(r *replay) { r.samples[2].Applied = 100 }, verdict: "degraded",
			todo: "member-blocked", text: "m3 does not apply"},
		{name: "writes time out in turn", idle: true, seconds: 8, verdict: "degraded", todo: "member-blocked",
			fault: func(r *replay) {
				second := uint64(r.trackers[2].now / time.Second)
				r.samples[2].Waiting, r.samples[2].Failed = second%3 != 0, second/3
			}},
		{name: "only the writes of others commit", seconds: 6, verdict: "degraded", todo: "member-blocked",
			fault: func(r *replay) { r.samples[2].Waiting = true }},
		{name: "writes always wait, and complete", seconds: 60, verdict: "healthy", tolerance: 1,
			fault: func(r *replay) { r.samples[2].Waiting, r.samples[2].Completed = true, r.samples[2].Applied }},
		{name: "nothing commits", seconds: 6, verdict: "writes-stalled", todo: "member-blocked", text: "MTU",
			fault: func(r *replay) {
				for i := range r.samples {
					r.match[i], r.samples[i].Committed, r.samples[i].Applied = 100, 100, 100
				}
			}},
		{name: "no election succeeds", idle: true, seconds: 6, verdict: "no-leader", todo: "no-leader",
			fault: func(r *replay) {
				for i := range r.samples {
					r.samples[i].Leader, r.samples[i].Leads = 0, false
				}
			}},
		{name: "two leaders", seconds: 4, fault: func(r *replay) { r.samples[2].Leader = 3 }, verdict: "split",
			todo: "member-diverged", text: "m3 is a second leader"},
		{name: "other members", seconds: 6, fault: func(r *replay) { r.samples[2].Members = "b" }, verdict: "split",
			todo: "member-diverged", text: "member list"},
		{name: "unknown history", seconds: 1, verdict: "healthy", tolerance: 1,
			edit: func(r []Record) { r[0].Facts.History[0] = 1 }},
		{name: "other history", seconds: 1, verdict: "split", todo: "member-diverged", text: "another cluster",
			edit: func(r []Record) { r[0].Facts.History[0], r[2].Facts.History[0] = 1, 2 }},
		{name: "bootstrapped again", idle: true, seconds: 6, verdict: "split", todo: "member-diverged",
			edit: func(r []Record) { r[2].Facts, r[2].Rejects = nil, true }},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r := newReplay(3)
			r.idle = tt.idle
			r.run(tt.seconds, tt.fault)
			c := r.judge(max(1, tt.by), tt.edit)
			printed, _ := json.Marshal([]any{c.Status, c.Todo})
			if c.Status.ID != tt.verdict || strings.Join(findings(c), " ") != tt.todo || c.Tolerance != tt.tolerance ||
				!strings.Contains(string(printed), tt.text) {
				t.Errorf("tolerance %d: %s", c.Tolerance, printed)
			}
		})
	}
}

func TestProblem_EndsWithoutAnotherSample(t *testing.T) {
	r := newReplay(3)
	r.run(9, func(r *replay) { r.match[2], r.samples[2].Applied, r.samples[2].Leader = 100, 100, 0 })
	r.samples[2], r.match[2], r.samples[0].Followers[1].Match = r.samples[1], r.match[1], r.match[1]
	if c := r.judge(1, nil); !c.Status.Healthy() {
		t.Errorf("%+v", c.Status)
	}
}

func TestVerdict_NoticesLeadersThatStepDownInTurn(t *testing.T) {
	r := newReplay(3)
	r.idle = true
	failTerm := func(leader int) {
		r.run(3, func(r *replay) {
			for i := range r.samples {
				r.samples[i] = Sample{Leader: uint64(leader), Leads: i+1 == leader,
					Last: 101, Committed: 100, Applied: 100}
			}
		})
	}
	failTerm(2)
	r.run(1, nil)
	if !r.judge(1, nil).Status.Healthy() {
		t.Errorf("after one such term: %+v", r.judge(1, nil).Status)
	}
	r.run(2, func(r *replay) { r.samples[2].Waiting = true })
	if c := r.judge(1, nil); c.Status.ID != "writes-stalled" {
		t.Errorf("while writes wait in the next term too: %+v", c.Status)
	}
	failTerm(3)
	r.run(1, nil)
	if !slices.Equal(findings(r.judge(1, nil)), []string{"leaders-step-down"}) {
		t.Errorf("after two: %+v", r.judge(1, nil).Todo)
	}
	r.run(10, nil)
	if !r.judge(1, nil).Status.Healthy() {
		t.Errorf("with a leader that has lasted: %+v", r.judge(1, nil).Status)
	}
}

func TestTolerance_FollowsConnections(t *testing.T) {
	for _, tt := range []struct {
		apart [][2]uint64
		want  int
	}{
		{nil, 2},
		{[][2]uint64{{2, 3}}, 2}, // any three members include one that reaches the other two
		{[][2]uint64{{2, 3}, {2, 4}}, 1},
		{[][2]uint64{{2, 3}, {2, 4}, {2, 5}, {3, 4}, {3, 5}, {4, 5}}, 0}, // a star
	} {
		c := newReplay(5).judge(1, func(records []Record) {
			for _, pair := range tt.apart {
				disconnect(records, pair[0], pair[1])
			}
		})
		if c.Tolerance != tt.want || c.Status.Healthy() != (tt.want == 2) {
			t.Errorf("%v: tolerance %d, want %d: %+v", tt.apart, c.Tolerance, tt.want, c.Status)
		}
	}
}

func TestLostMember_IsNeverJustStartedWithoutData(t *testing.T) {
	for ownCA, want := range map[bool]string{
		false: `first run "kvorum rejoin --join https://m1:2380" there`, // m2 is a witness
		true:  `first run "kvorum join-token --rejoin" on another member`,
	} {
		c := newReplay(3).judge(1, func(r []Record) {
			f := r[0].Facts
			f.Version, f.Clock, f.Machine = "v1", time.Now(), &host.Facts{OwnCA: ownCA}
			f.Reaches, r[1].Facts.Reaches = []uint64{1, 2}, []uint64{1, 2}
			r[1].Witness, r[2].Answers, r[2].Facts = true, false, nil
		})
		if len(c.Todo) != 1 || !strings.Contains(c.Todo[0].Text, want) {
			t.Errorf("want %s in %+v", want, c.Todo)
		}
	}
}

// After a CA has expired, members run but cannot connect. Their data are intact.
func TestExpiredCA_IsNamedInsteadOfLostMembers(t *testing.T) {
	c := newReplay(3).judge(1, func(r []Record) {
		f := r[0].Facts
		f.Version, f.Clock, f.Certificate, f.Reaches = "v1", time.Now(), time.Now().Add(-time.Hour), []uint64{1}
		f.Machine = &host.Facts{CertificateFile: "/etc/peer-ca.crt", CertificateIsCA: true}
		for i := 1; i < 3; i++ {
			r[i].Answers, r[i].Facts = false, nil
			f.Links = append(f.Links, Link{To: r[i].ID, Error: "peer: tls: failed to verify: x509: expired"})
		}
	})
	want := []string{"member-tls-failed", "member-tls-failed", "certificate-expired"}
	if !slices.Equal(findings(c), want) || !strings.Contains(c.Todo[2].Text, "/etc/peer-ca.crt") {
		t.Errorf("%+v", c.Todo)
	}
}

func TestRejected_MatchesThePeerProtocol(t *testing.T) {
	const released = "the caller is not in the membership of this member yet"
	if got := lineage.ErrUnknownCaller.Error(); got != released {
		t.Errorf("the text is %q, but earlier versions send and expect %q", got, released)
	}
	wrapped := fmt.Errorf("peer: member 1: %w", lineage.ErrUnknownCaller)
	if !Rejected(wrapped) || Rejected(errors.New("timeout")) || Rejected(nil) {
		t.Error("Rejected misjudges an error")
	}
}

// Scripts match on IDs, so every finding has one, and the manual lists it.
func TestFindings_HaveDocumentedIDs(t *testing.T) {
	manual, err := os.ReadFile("../../../docs/reference/health.md")
	if err != nil {
		t.Fatal(err)
	}
	var files []string
	isTest := func(name string) bool { return strings.HasSuffix(name, "_test.go") }
	for _, pattern := range []string{"*.go", "../../system/host/*.go", "../../cli/clientcmd/diagnose/*.go"} {
		names, _ := filepath.Glob(pattern)
		files = append(files, slices.DeleteFunc(names, isTest)...)
	}
	positions, found := token.NewFileSet(), 0
	for _, name := range files {
		file, err := parser.ParseFile(positions, name, nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		ast.Inspect(file, func(n ast.Node) bool {
			literal, ok := n.(*ast.CompositeLit)
			if !ok {
				return true
			}
			fields := map[string]ast.Expr{}
			for _, e := range literal.Elts {
				if pair, ok := e.(*ast.KeyValueExpr); ok {
					if key, ok := pair.Key.(*ast.Ident); ok {
						fields[key.Name] = pair.Value
					}
				}
			}
			if fields["Title"] == nil && fields["Level"] == nil {
				return true
			}
			found++
			if fields["ID"] == nil {
				t.Errorf("%v: the finding has no ID", positions.Position(n.Pos()))
			} else if id, ok := fields["ID"].(*ast.BasicLit); ok &&
				!strings.Contains(string(manual), "`"+strings.Trim(id.Value, `"`)+"`") {
				t.Errorf("docs/reference/health.md does not list %s", id.Value)
			}
			return true
		})
	}
	if found < 40 {
		t.Errorf("only %d findings were checked", found)
	}
}
