package recovery

import (
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/kvorum/kvorum/internal/monitoring/health/procedure"
	"github.com/kvorum/kvorum/internal/system/shell"
)

// checkPrefixRestore validates the flags of "restore --prefix", which must never replace the data of a member.
func checkPrefixRestore(prefix, dataDir string) error {
	if prefix == "" {
		return errors.New("--prefix is empty")
	}
	entries, _ := os.ReadDir(dataDir) // the restore reports a directory that cannot be read
	if dataDir == "" || len(entries) > 0 {
		return errors.New("--prefix needs a new or empty directory for a temporary copy, such as --data-dir scratch")
	}
	return nil
}

// printPrefixSteps prints how to copy a prefix from a restored directory to the running cluster.
func printPrefixSteps(w io.Writer, prefix, dataDir string) {
	start := procedure.StartCopy(dataDir)
	fmt.Fprintf(w, `The cluster is unchanged so far. To copy %[1]s to it:

1. %[4]s:

  %[5]s

2. Export the prefix. That server has the newest saved users and passwords; with authentication, add --user:

  kvorum --endpoints %[3]s export %[1]s old.yaml --no-revision --skip-leases

3. Preview the change in the cluster, and apply it. --prune deletes the keys that were added since:

  kvorum apply old.yaml %[1]s --prune --stages none --dry-run
  kvorum apply old.yaml %[1]s --prune --stages none

4. Stop the temporary server, and delete old.yaml and %[2]s, which holds the whole store unencrypted.
`, shell.Quote(prefix), shell.Quote(dataDir), procedure.CopyURL, start.Text, start.Command)
}
