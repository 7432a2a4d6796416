package folders

import (
	"fmt"
	"slices"
	"strings"

	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/feature/release/folder"
	"github.com/kvorum/kvorum/internal/feature/release/plan"
)

// checkConflicts returns an error if a plan would, or might, undo a change that was made since the export of its document.
func checkConflicts(planned *plan.Applied, prefix string) error {
	if stale := planned.Conflicts(plan.Stale); len(stale) > 0 {
		return &exit.Failure{
			Code: exit.Error,
			Err: fmt.Errorf("%s in the store since the export of revision %d: %s",
				printer.Plural(len(stale), "key was changed", "keys were changed"), planned.Base, listKeys(stale, prefix)),
			Hint: "Export to another file or directory and repeat your changes there, or add --force to overwrite the stored values.\n" +
				"An undo or rollback counts as a change: if the difference above is what you intend, --force is safe.",
		}
	}
	if unchecked := planned.Conflicts(plan.Unchecked); len(unchecked) > 0 {
		return &exit.Failure{
			Code: exit.Error,
			Err: fmt.Errorf("revision %d is compacted, so %s may have been deleted since the export: %s",
				planned.Base, printer.Plural(len(unchecked), "key", "keys"), listKeys(unchecked, prefix)),
			Hint: "Nothing was changed. Remove the keys that you have not added yourself from the document. To create the others, add --force.",
		}
	}
	return nil
}

// listKeys returns the first ten keys without their prefix.
func listKeys(keys []string, prefix string) string {
	var names []string
	for _, key := range slices.Sorted(slices.Values(keys))[:min(len(keys), 10)] {
		names = append(names, key[len(prefix):])
	}
	if len(names) < len(keys) {
		names = append(names, "…")
	}
	return folder.PrintableLine(strings.Join(names, ", "))
}
