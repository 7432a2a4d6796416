package health

import (
	"fmt"
)

// aboutFormat returns what to do about members that keep the data in the format of an earlier version.
func aboutFormat(c *Cluster) []Todo {
	reason := c.planned("raise-format", 0)
	if reason == "" {
		return nil
	}
	leader := ""
	for _, m := range c.Members {
		if m.ID == c.Leader && m.Version != nil {
			leader = *m.Version
		}
	}
	var silent, older, holding []string
	for _, m := range c.Members {
		switch {
		case !m.Answers:
			silent = append(silent, m.label())
		case m.holdsFormat:
			holding = append(holding, m.label())
		case m.Version != nil && *m.Version != leader:
			older = append(older, m.label())
		}
	}
	t := Todo{ID: "old-format", Level: Soon, Title: "The data is held in an old format", Text: reason + " Features that need the new format are unavailable."}
	remedy := func(names []string, text string) {
		if len(names) > 0 {
			t.Text += " " + fmt.Sprintf(text, and(names))
		}
	}
	remedy(silent, "Start %s, or remove members that are permanently lost.")
	remedy(older, "Upgrade %s.")
	remedy(holding, "Once you no longer need to roll back the upgrade, remove --hold-format from the settings of %s.")
	if len(silent)+len(older) == 0 && len(holding) > 0 {
		t.Level = Hint // the operator holds the format deliberately
	}
	return []Todo{t}
}
