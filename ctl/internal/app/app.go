// Package app holds what the commands of one root share: the global flags, connections to the cluster, and
// explanations of their errors.
package app

import "time"

// App holds what the commands of one root share.
type App struct {
	Called  string   // the name of the program in help texts
	Trusted []string // files with CA certificates
	Globals

	// Patience is how long a command waits for a server that refuses connections; 0: for
	// --command-timeout.
	Patience time.Duration
}
