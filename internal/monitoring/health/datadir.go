package health

import (
	"slices"
	"strings"

	"github.com/kvorum/kvorum/internal/system/host"
)

// Directory is a data directory whose member does not run.
type Directory struct {
	Path            string
	Cluster, Member ID         // IDs of the directory's owner; 0 if unknown
	Asked           bool       // whether the user has named it; one in the default place may be an old one
	Machine         host.Facts // facts about the directory's disk
	Stopped         string     // see host.StopReason
}

// AboutDirectory returns what to do about a data directory. The cluster is zero if no member answers.
func (c *Cluster) AboutDirectory(d Directory) []Todo {
	if d.Stopped != "" && (d.Asked || !c.excludes(d)) {
		return []Todo{cannotStartTodo(d)}
	}
	if c.excludes(d) {
		if !d.Asked {
			return nil
		}
		return []Todo{{
			ID: "data-dir-unused", Level: Hint, Title: "No member of this cluster uses " + d.Path,
			Text:     "It belongs to another cluster, to one that was replaced by \"kvorum recover\" or a restore, or to a member that was removed. Delete it once its data is no longer needed.",
			Commands: []string{},
		}}
	}
	stopped := Todo{
		ID: "data-dir-stopped", Level: Hint, Title: "The member in " + d.Path + " is not running",
		Text: "Start it if it belongs to the cluster. If it does not start, the end of its log contains the reason.", Commands: []string{"journalctl -u kvorum -n 20"},
	}
	if d.Asked {
		stopped.Level = Warn
	}
	list := []Todo{stopped}
	for _, p := range d.Machine.Problems() {
		one := Todo{ID: p.ID, Level: Soon, Title: "The member in " + d.Path + " " + p.Title, Text: p.Text, Commands: append([]string{}, p.Commands...)}
		if p.Urgent {
			one.Level = Warn
		}
		list = append(list, one)
	}
	return list
}

// cannotStartTodo repeats why the server of a directory has stopped. Commands in backquotes are listed separately, where
// they are not wrapped.
func cannotStartTodo(d Directory) Todo {
	t := Todo{ID: "data-dir-accident", Level: Warn, Title: "The member in " + d.Path + " has stopped and cannot start"}
	parts := strings.Split(d.Stopped, "`")
	t.Commands = []string{}
	for i := 1; i < len(parts)-1; i += 2 {
		t.Commands, parts[i] = append(t.Commands, parts[i]), "the command below"
	}
	t.Text = "The reason: " + strings.Join(parts, "") + "."
	return t
}

// SaysDown reports whether a finding says that a member of the cluster is down. Findings carry no member ID, but in all
// versions the title of this one begins with the member's label.
func (c *Cluster) SaysDown(findingID, title string, member ID) bool {
	m := c.member(member)
	return findingID == "member-down" && m != nil && strings.HasPrefix(title, m.label()+" ")
}

// excludes reports whether a directory certainly belongs to no member.
func (c *Cluster) excludes(d Directory) bool {
	if c.ID == 0 || d.Cluster == 0 {
		return false
	}
	return d.Cluster != c.ID || !slices.ContainsFunc(c.Members, func(m Member) bool { return m.ID == d.Member })
}
