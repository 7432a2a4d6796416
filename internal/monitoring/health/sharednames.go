package health

import "slices"

// aboutSharedNames returns the finding for machine names that several processes use for the same target.
func aboutSharedNames(machines []string) []Todo {
	if len(machines) == 0 {
		return nil
	}
	var names []string
	for _, name := range machines {
		names = append(names, showName(name))
	}
	return []Todo{{
		ID: "machine-name-shared", Level: Hint, Attention: true,
		Title: "Several processes report as " + firstNames(slices.Compact(slices.Sorted(slices.Values(names)))),
		Text: "Only one of them can report, so the failures of the others are not seen, and a rollout cannot select that " +
			"name. Give each process its own, with sync --machine or FollowOptions.Machine.",
		Commands: []string{"kvorum machines"}, Page: "machines", PageTitle: "Show the machines",
	}}
}
