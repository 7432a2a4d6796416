package health

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"
)

// Verdict is the state of the cluster in a sentence.
type Verdict struct {
	Level string `json:"level"` // good, soon, warn or bad
	Short string `json:"short"`
	Title string `json:"title"`
	Text  string `json:"text"`
	ID    string `json:"id"` // stable, for scripts
}

// Todo is a problem with its remedy.
type Todo struct {
	ID        string   `json:"id"`    // stable, for scripts; docs/reference/health.md lists them
	Level     string   `json:"level"` // soon, warn, bad, or hint if the cluster works well without it
	Title     string   `json:"title"`
	Since     Time     `json:"since"` // if set, the time elapsed since then completes the title
	Text      string   `json:"text"`
	Commands  []string `json:"commands"`
	Page      string   `json:"page"` // the console page to link to
	PageTitle string   `json:"page_title"`

	// Attention marks a hint about something that affects applications, or soon will.
	Attention bool `json:"attention,omitempty"`
}

// The levels, the best first.
const (
	Good = "good"
	Hint = "hint"
	Soon = "soon"
	Warn = "warn"
	Bad  = "bad"
)

// Healthy reports whether all voters work, and nothing keeps the cluster from doing what it is for.
func (v Verdict) Healthy() bool { return v.Level == Good }

// judge returns the first verdict that applies, the worst first.
func judge(c *Cluster) Verdict {
	silent, answering := c.names(true, false), c.names(true, true)
	spare, troubled := c.tolerance(), c.troubled()
	if len(c.Members) == 0 {
		return Verdict{Warn, "waits for data", "This member has not received the data of its cluster.",
			"It serves no requests until a leader has sent it.", "bootstrapping"}
	}
	if c.begins() {
		return Verdict{Warn, "waits for members", fmt.Sprintf("This new cluster waits for %s: start %s.", and(silent), them(silent)),
			fmt.Sprintf("It works as soon as %s run.", plural(c.Needed, "member")), "bootstrapping"}
	}
	if c.Answering < c.Needed {
		return Verdict{Bad, "no quorum", "No quorum. Nothing can be written.", fmt.Sprintf(
			"%s not respond. %s of %s are needed, %s. Serializable reads are served, but may be stale.",
			list(silent, "does", "do"), first(count(c.Needed)), plural(c.Voters, "voting member"), list(answering, "responds", "respond")), "no-quorum"}
	}
	if i := slices.IndexFunc(c.Members, func(m Member) bool { return m.Problem == Diverged }); i >= 0 {
		m := c.Members[i]
		return Verdict{Bad, "split", "The cluster is split: " + m.label() + " " + m.reason + ".",
			"Clients that use both parts read and write different data.", "split"}
	}
	for _, one := range alarms {
		if c.alarm(one.kind) {
			return one.verdict
		}
	}
	awaited, behind := c.awaited()
	if len(silent) > 0 {
		troubled = append([]string{list(silent, "is", "are") + " down"}, troubled...)
	}
	trouble, leader := strings.Join(troubled, "; "), c.member(c.Leader)
	switch {
	case len(c.Alarms) > 0:
		return Verdict{Bad, "alarm", "The alarm " + c.Alarms[0].Alarm + " is active.", "It was raised by a newer version of kvorum.", "alarm"}
	case len(awaited) > 0:
		return Verdict{Bad, "no leader", "No leader. Writes wait for " + and(awaited) + ".", list(behind, "has", "have") + " missed more than the witness keeps.", "no-leader"}
	case c.leadersFail():
		return Verdict{Bad, "writes stalled", "Writes do not complete.", "No leader is able to commit.", "writes-stalled"}
	case c.leaderlessForLong():
		return Verdict{Bad, "no leader", "No leader. Writes wait.", "Elections keep failing.", "no-leader"}
	case c.Leader == 0:
		return Verdict{Warn, "no leader", "No leader. Writes wait.", "The members are electing one, which takes about a second.", "no-leader"}
	case spare < 0 || (leader != nil && leader.Problem != ""):
		return Verdict{Bad, "writes stalled", "Writes do not complete.", trouble + ".", "writes-stalled"}
	case trouble != "":
		v := Verdict{Warn, trouble, trouble + ". " + survives(spare), "Reads and writes are served normally.", "degraded"}
		if len(c.troubled()) > 0 {
			v.Text = "The other members serve reads and writes."
		}
		return v
	case spare < c.Voters-c.Needed:
		a, b := c.brokenLink()
		trouble = a.label() + " and " + b.label() + " are not connected"
		return Verdict{Warn, trouble, trouble + ". " + survives(spare), "Reads and writes are served normally.", "degraded"}
	case c.Following != nil && c.Following.Error != "":
		return Verdict{Warn, "not following", "No changes arrive from the followed cluster.", "The data in this cluster stays unchanged.", "not-following"}
	}
	v := Verdict{ID: "healthy", Level: Good, Short: "healthy"}
	if failing := failingLinks(c); len(failing) > 0 {
		v.Short += ", but " + failing[0].from() + " cannot connect to " + failing[0].to.label()
	}
	switch {
	case c.Voters == 1:
		v.Title, v.Text = "Healthy, with one member.", "If it stops, the store stops. Three members survive the loss of one."
	case spare == 0:
		v.Title, v.Text = "Healthy. The cluster does not survive the loss of a member.", "Three members survive the loss of one."
	default:
		v.Title = fmt.Sprintf("Healthy. The cluster survives the loss of %s.", plural(spare, "member"))
	}
	v.Text = cmp.Or(c.aboutVotes(), v.Text)
	v.Text = strings.TrimSpace(v.Text + " " + c.aboutReplicas())
	if learners := c.names(false, false); len(learners) > 0 {
		v.Text = strings.TrimSpace(v.Text + " " + list(learners, "is down, but has no vote.", "are down, but have no vote."))
	}
	return v
}

func survives(tolerance int) string {
	if tolerance > 0 {
		return "The cluster survives the loss of " + plural(tolerance, "more member") + "."
	}
	return "The cluster does not survive the loss of another member."
}

// Limits from which something has to be done soon.
const (
	quotaSoon = 0.8
	quotaWarn = 0.95
)

// part returns the used part of the quota, or 0 if there is no quota.
func (s Space) part() float64 {
	if s.Quota == nil || *s.Quota <= 0 {
		return 0
	}
	return float64(s.Used) / float64(*s.Quota)
}

func (s Space) level() string {
	switch part := s.part(); {
	case part >= quotaWarn:
		return Warn
	case part >= quotaSoon:
		return Soon
	}
	return Good
}

const raiseQuota = "raise --quota-backend-bytes on all members. A reload of the configuration file (SIGHUP) is enough."

// whatToDo returns what an operator should do, the most urgent first.
func whatToDo(c *Cluster, now time.Time) []Todo {
	list := []Todo{}
	add := func(t Todo) {
		if t.Commands == nil {
			t.Commands = []string{}
		}
		list = append(list, t)
	}
	if len(c.Members) == 0 {
		add(Todo{
			ID: "waiting-for-data", Level: Warn, Title: "This member waits for its first data",
			Text: "Make sure that the other members run. If this one has just replaced etcd, its log names the member " +
				`that has taken over, and the "kvorum rollback-to-etcd" command to run if that member is lost.`,
		})
	}
	quorum := c.Answering >= c.Needed
	awaited, _ := c.awaited()
	outdated, moved := aboutMoved(c)
	if moved {
		add(outdated)
	}
	for _, m := range c.Members {
		t, split := aboutSplit(c, &m)
		switch {
		case split:
			add(t)
		case m.Answers:
		case c.begins():
			add(missingInitialMember(&m))
		case len(awaited) > 0 && m.Voter: // aboutWitness says more
		case moved:
			t := silentMember(c, &m, quorum)
			t.Text = "It is stopped, or no longer runs at " + strings.Join(m.PeerURLs, ",") + "."
			add(t)
		default:
			add(silentMember(c, &m, quorum))
		}
	}
	// Data are not lost where only TLS fails.
	tlsFails := slices.ContainsFunc(list, func(t Todo) bool { return t.ID == "member-tls-failed" })
	if !quorum && !c.begins() && !tlsFails && !moved {
		add(Todo{
			ID: "no-quorum", Level: Bad, Title: "If too many members are permanently lost",
			Text: "Compare the remaining data directories. The best one can continue as a single-member cluster, which others join. " +
				"First make sure that the others are not running: a member that is cut off sees the same.",
			Commands: []string{"kvorum recover DIR…"},
		})
	}
	for _, raised := range c.Alarms {
		add(c.endAlarm(raised))
	}
	if c.Backup != nil && c.Backup.Fork != "" {
		add(Todo{
			ID: "backup-fork", Level: Warn, Title: "The backup destination has a second writer", Text: c.Backup.Fork,
			Commands: []string{"kvorum backup list"}, Page: "backups", PageTitle: "Show the backups",
		})
	}
	if c.Backup != nil && len(c.Backup.Damaged) > 0 {
		add(damagedBackups(c.Backup.Damaged))
	}
	if c.Backup != nil {
		every := time.Duration(c.Backup.EverySeconds * float64(time.Second))
		switch last := c.Backup.Last; {
		case c.Backup.Error != "":
			add(Todo{ID: "backup-failed", Level: Warn, Title: "The last backup failed", Text: c.Backup.Error, Commands: []string{"kvorum backup list", "kvorum backup now"}, Page: "backups", PageTitle: "Show the backups"})
		case !last.IsZero() && now.Sub(last.Time) > 2*every:
			add(Todo{ID: "backup-overdue", Level: Warn, Title: "No backup has been made for", Since: last, Text: "The log of the leader contains the reason.", Page: "backups", PageTitle: "Show the backups"})
		}
	}
	if c.Following != nil && c.Following.Error != "" {
		add(Todo{ID: "not-following", Level: Warn, Title: "No changes arrive from the followed cluster", Text: c.Following.Error, Commands: []string{"kvorum status"}})
	}
	if c.Following != nil && c.Following.Untrusted != "" {
		add(Todo{
			ID: "standby-untrusted", Level: Warn, Title: "The clients of the followed cluster could not use this standby",
			Text: "They would reject this member: " + c.Following.Untrusted + ". Give it a certificate from the source's CA. " +
				"With the built-in CA, create the standby again with --authority-file and a copy of the source's tls/authority.pem.",
		})
	}
	if level := c.Space.level(); level != Good && !c.alarm("NOSPACE") {
		add(Todo{
			ID: "quota-almost-used", Level: level, Title: fmt.Sprintf("%.0f %% of the quota is used", c.Space.part()*100),
			Text: "At the quota, writes are rejected. Delete keys that are not needed and compact the history, or " +
				raiseQuota + " " + CompactionCaveat,
			Page: "keys/", PageTitle: "Look for large folders",
		})
	}
	for _, t := range slices.Concat(aboutProgress(c), aboutCertificates(c, now), aboutRisks(c), aboutWitness(c), aboutLinks(c), aboutFormat(c), aboutServing(c), aboutMachines(c), aboutSettings(c)) {
		add(t)
	}
	for _, t := range slices.Concat(aboutClientCertificates(c, now), aboutUnsharedBackups(c)) {
		add(t)
	}
	order := []string{Bad, Warn, Soon, Hint}
	slices.SortStableFunc(list, func(a, b Todo) int { return slices.Index(order, a.Level) - slices.Index(order, b.Level) })
	return list
}

// begins reports whether the cluster is new and has had no quorum yet: then its members would have
// published their names.
func (c *Cluster) begins() bool {
	return c.Answering < c.Needed && !slices.ContainsFunc(c.Members, func(m Member) bool { return m.Name != "" })
}

func missingInitialMember(m *Member) Todo {
	return Todo{
		ID: "member-not-started", Level: Warn, Title: m.label() + " has not started yet",
		Text: "Start it" + m.place() + " with the same --initial-cluster. If it is already running, its log shows why it cannot connect.",
	}
}

// planned returns what the autopilot says about an action, as a sentence, or "".
func (c *Cluster) planned(action string, id ID) string {
	for _, p := range c.Autopilot {
		if p.Action == action && p.Member == id {
			return p.Text + "."
		}
	}
	return ""
}

// label returns the name of a member, or the ID of one that has not started yet and is not in
// --initial-cluster.
func (m *Member) label() string { return cmp.Or(m.Name, m.initialName, m.ID.String()) }

// place returns " on HOST", or nothing if the host is unknown.
func (m *Member) place() string {
	for _, text := range m.PeerURLs {
		if u, err := url.Parse(text); err == nil && u.Hostname() != "" {
			return " on " + u.Hostname()
		}
	}
	return ""
}

// names returns the labels of the members whose Voter and Answers fields match the arguments. It omits learners that
// have never started.
func (c *Cluster) names(voters, answering bool) (names []string) {
	for _, m := range c.Members {
		if m.Voter == voters && m.Answers == answering && (m.Voter || m.Name != "") {
			names = append(names, m.label())
		}
	}
	return names
}

// list returns "m1 is", or "m1 and m2 are".
func list(names []string, one, many string) string {
	if len(names) < 2 {
		return strings.Join(names, "") + " " + one
	}
	last := len(names) - 1
	return strings.Join(names[:last], ", ") + " and " + names[last] + " " + many
}

// and returns "m1", or "m1 and m2".
func and(names []string) string { return strings.TrimSpace(list(names, "", "")) }

// them returns the pronoun for members.
func them(names []string) string {
	if len(names) == 1 {
		return "it"
	}
	return "them"
}

func count(n int) string {
	words := []string{"no", "one", "two", "three", "four", "five", "six", "seven", "eight", "nine"}
	if n >= 0 && n < len(words) {
		return words[n]
	}
	return fmt.Sprint(n)
}

func plural(n int, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return count(n) + " " + noun
}

// first capitalizes the first letter of text.
func first(text string) string { return strings.ToUpper(text[:1]) + text[1:] }
