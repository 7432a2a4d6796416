// Package procedure holds the steps that both the commands and the console show to operators.
package procedure

import (
	"fmt"
	"slices"
	"strings"

	"github.com/kvorum/kvorum/internal/system/shell"
)

// A Step is one thing to do.
type Step struct {
	Text    string `json:"text" doc:"Without punctuation at the end. Its line breaks are for terminals."`
	Command string `json:"command,omitempty"`
}

// String formats a step that has a command for a terminal.
func (s Step) String() string { return s.Text + ":\n\n  " + s.Command + "\n" }

// StartRestored starts the first member of a restored cluster.
func StartRestored(command string) Step {
	return Step{"Start the server, with its other flags but without --initial-cluster", command}
}

// Rejoin brings the other members back to a restored one. They keep their old data, which may be the only copy of the
// last writes.
func Rejoin(peerURLs []string) Step {
	return Step{
		"Then stop the other members, run this on each of their machines with the --name or --data-dir of the server\n" +
			"if it has one, and start them as before",
		"kvorum rejoin --join " + shell.Quote(strings.Join(peerURLs, ",")),
	}
}

// RejoinWithToken is Rejoin for a cluster that issues its own certificates. dataDir may be empty.
func RejoinWithToken(dataDir string) Step {
	s := Step{
		"Then stop the other members. This prints the command to run on each of their machines before you start\n" +
			"them as before",
		"kvorum join-token --rejoin",
	}
	if dataDir != "" {
		s.Command += " --data-dir " + shell.Quote(dataDir)
	}
	return s
}

// CopyURL is where the server of StartCopy listens for clients.
const CopyURL = "http://127.0.0.1:23791"

// StartCopy starts a server on a restored copy, beside the running cluster.
func StartCopy(dataDir string) Step {
	return Step{
		"Start a temporary server, which saves no backups",
		fmt.Sprintf("kvorum server --data-dir %s --backup-to= --listen-peer-urls http://127.0.0.1:23801 \\\n"+
			"    --listen-client-urls %s --advertise-client-urls %[2]s &", shell.Quote(dataDir), CopyURL),
	}
}

// Restore lists the ways to restore a backup.
type Restore struct {
	Folder  []Step `json:"folder" doc:"Restores one folder in the running cluster. The commands lack the flags that connect to it."`
	Cluster []Step `json:"cluster" doc:"Replaces the data of the whole cluster."`
	Copy    []Step `json:"copy" doc:"Starts a separate server."`
}

// Member is the member on whose machine a cluster is restored.
type Member struct {
	Name     string
	PeerURLs []string
	OwnCA    bool // the cluster issues its own certificates
}

// identityFile stands for the file with the private key of encrypted backups.
const identityFile = "KEY_FILE"

// Backups is a backup destination.
type Backups struct {
	Location  string
	Encrypted bool
}

// ToRestore returns how to restore a revision, or the newest state if that is 0.
func ToRestore(from Backups, revision int64, on Member) Restore {
	source := shell.Quote(from.Location)
	var first []Step
	if from.Encrypted {
		source += " --identity " + identityFile
		first = []Step{{Text: "The backups are encrypted. Have a private key for --backup-recipients ready, in the file " + identityFile}}
	}
	restore, restoreFolder := "kvorum restore "+source, "kvorum restore-prefix FOLDER/ --backup "+source
	if revision > 0 {
		restore += fmt.Sprint(" --revision=", revision)
		restoreFolder += fmt.Sprint(" --at=", revision)
	}
	others := Rejoin(on.PeerURLs)
	if on.OwnCA {
		others = RejoinWithToken("")
	}
	return Restore{
		Folder: slices.Concat(first, []Step{{
			"Run this with the name of the folder, on a machine that can read the backups. It shows the changes, and asks before it writes",
			restoreFolder,
		}}),
		Cluster: slices.Concat(first, []Step{
			{Text: "Stop all members"},
			{
				"On the machine of " + on.Name + ", restore the data. Add the --name or --data-dir of the server if it has one. " +
					"Each member keeps its previous data, and this command prints the next steps for your installation",
				restore,
			},
			StartRestored(""), others,
		}),
		Copy: slices.Concat(first, []Step{
			{"Restore into a new directory", restore + " --data-dir copy --bump-revision=0"},
			StartCopy("copy"),
			{"Read from it, with the newest saved users and passwords", "kvorum --endpoints " + CopyURL + " get --prefix /"},
			{Text: "Stop that server, and delete its directory, which holds the whole store unencrypted"},
		}),
	}
}
