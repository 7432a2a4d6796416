package health

import (
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/kvorum/kvorum/internal/system/host"
)

type knownAlarm struct {
	kind    string
	verdict Verdict
	end     func(*Cluster, Alarm) Todo // how to end it
}

// writesStopped is the kind of a NOSPACE that a client has raised, whatever space there is.
const writesStopped = "NOSPACE by a client"

// disksFull is the kind of a NOSPACE that names no member: the leader has raised it before the members stop.
const disksFull = "NOSPACE on disks"

// superseded is the kind of a CORRUPT that a client has raised for no member, as a standby does when it is promoted.
const superseded = "CORRUPT by a standby"

// kind returns the name of an alarm, or one of the kinds above.
func (a Alarm) kind() string {
	switch {
	case a.Alarm == "CORRUPT" && a.Cause == "client" && a.Member == 0:
		return superseded
	case a.Alarm != "NOSPACE":
	case a.Cause == "client":
		return writesStopped
	case a.Cause == "cluster" && a.Member == 0:
		return disksFull
	}
	return a.Alarm
}

// alarms has a row for each alarm of etcd's API, the worst first.
var alarms = []knownAlarm{
	{"CORRUPT", Verdict{Bad, "data differ", "A member holds different data.", "It serves no requests until it is replaced.", "corrupt"}, replaceCorrupt},
	{superseded, Verdict{Bad, "superseded", "This cluster was superseded by its standby.", "Writes and renewals are rejected. Its data can still be read.", "superseded"}, retire},
	{"NOSPACE", Verdict{Bad, "out of space", "Out of space. Writes are rejected.", "Reads and deletions still work.", "out-of-space"}, makeSpace},
	{disksFull, Verdict{Bad, "out of space", "Out of space. Writes are rejected.", "Reads and deletions still work.", "out-of-space"}, makeSpaceOnDisks},
	{writesStopped, Verdict{Bad, "writes stopped", "The alarm NOSPACE was raised manually. Writes are rejected.", "Reads and deletions still work.", "writes-stopped"}, allowWrites},
}

// alarm reports whether an alarm of a kind is active.
func (c *Cluster) alarm(kind string) bool {
	return slices.ContainsFunc(c.Alarms, func(a Alarm) bool { return a.kind() == kind })
}

// endAlarm returns how to end an alarm.
func (c *Cluster) endAlarm(raised Alarm) Todo {
	for _, one := range alarms {
		if one.kind == raised.kind() {
			return one.end(c, raised)
		}
	}
	return Todo{
		ID: "alarm", Level: Bad, Title: "The alarm " + raised.Alarm + " is active", Text: "Look up its cause in the documentation of the running version, and clear it afterwards.",
		Commands: []string{"kvorum alarm list", "kvorum alarm disarm"},
	}
}

func makeSpace(c *Cluster, _ Alarm) Todo {
	return c.untilSpace(Todo{
		ID: "quota-reached", Level: Bad, Title: "The store has reached its quota",
		Text: "Delete keys that are not needed and compact the history, or " + raiseQuota + " " + CompactionCaveat +
			" The command below frees only keys that are already deleted. ",
		Commands: []string{fmt.Sprintf("kvorum compaction %d", c.Revision)},
		Page:     "keys/", PageTitle: "Look for large folders",
	})
}

func makeSpaceOnDisks(c *Cluster, _ Alarm) Todo {
	var names []string
	for _, m := range c.Members {
		if m.diskFull {
			names = append(names, m.label())
		}
	}
	if len(names) == 0 { // do not advise a compaction, which cannot be undone
		return c.untilSpace(Todo{
			ID: "disks-full", Level: Bad, Title: "Disks were almost full",
			Text: "No member that responds reports a full disk now. Check the free space of all members. ",
		})
	}
	return c.untilSpace(Todo{
		ID: "disks-full", Level: Bad, Title: "Disks are almost full: " + strings.Join(names, ", "),
		Text: "Delete other files there, or enlarge them. " + host.MountPointHint +
			" If the disks contain only this store, delete keys that are not needed, and compact the history. " + CompactionCaveat +
			" The compaction below frees only keys that are already deleted. ",
		Commands: []string{"du -xh -d 2 / | sort -h | tail", fmt.Sprintf("kvorum compaction %d", c.Revision)},
		Page:     "keys/", PageTitle: "Look for large folders",
	})
}

// untilSpace adds how the alarm ends.
func (c *Cluster) untilSpace(t Todo) Todo {
	if plan := c.planned("clear-alarm", 0); plan != "" {
		t.Text += plan
	} else {
		t.Text, t.Commands = t.Text+"Then clear the alarm.", append(t.Commands, "kvorum alarm disarm")
	}
	return t
}

func allowWrites(*Cluster, Alarm) Todo {
	return Todo{
		ID: "writes-stopped", Level: Bad, Title: "The alarm NOSPACE was raised manually", Text: "Writes are rejected until it is cleared, regardless of free space.",
		Commands: []string{"kvorum alarm disarm"},
	}
}

// retire has no commands, since clearing the alarm beside a promoted standby would leave two clusters that accept writes.
func retire(*Cluster, Alarm) Todo {
	return Todo{
		ID: "superseded", Level: Bad, Title: "This cluster was superseded by its standby",
		Text: `"kvorum follow promote" has stopped its writes; its data is intact. Redirect the clients to the promoted cluster, ` +
			`and stop this one. To roll back instead, stop the standby before it receives writes, and run "kvorum alarm disarm" here.`,
	}
}

func replaceCorrupt(c *Cluster, raised Alarm) Todo {
	for _, m := range c.Members {
		if m.ID == raised.Member {
			text, commands := c.rejoin(&m)
			return Todo{
				ID: "member-corrupt", Level: Bad, Title: m.label() + " has different data than the majority",
				Text: text, Commands: commands,
				Page: "cluster?replace=" + url.QueryEscape(m.label()), PageTitle: "Replace it",
			}
		}
	}
	return Todo{
		ID: "cluster-corrupt", Level: Bad, Title: "The members have different data, and there is no majority",
		Text: "All requests for keys are rejected. Compare the members, or restore a backup.", Commands: []string{"kvorum endpoint hashkv --cluster"},
	}
}
