// Package cli is what a family of commands in a package of its own receives from package app: connections
// according to the global flags, and output formats.
package cli

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/client/apiclient"
	"github.com/kvorum/kvorum/internal/client/coord"
)

// Program stands for the name of the program in examples, long help texts and hints.
const Program = "{{program}}"

// Env is implemented by package app.
type Env interface {
	// Connect connects and runs do, without a time limit. Errors of the store get an exit code and a hint.
	Connect(cmd *cobra.Command, do func(context.Context, *Session) error) error

	// Dial returns a session without waiting for a server, for commands that must start while the cluster is down.
	// The session has no Client. The caller calls release when it has finished.
	Dial(cmd *cobra.Command) (s *Session, release func(), err error)

	// Print prints a result in the format of --write-out.
	Print(cmd *cobra.Command, r Result) error
}

// Session is the connections of a command. They log in again when a token expires, and reconnect within two seconds
// after an outage.
type Session struct {
	Client  *clientv3.Client
	Store   coord.Store       // calls wait for a connection, so give them a deadline
	API     *apiclient.Client // requires a server that serves /api/v1, unlike Store
	Timeout time.Duration     // for one request: --command-timeout
}

// Result is the output of a command.
type Result struct {
	JSON   any
	Header []string
	Rows   [][]string
	Text   func(io.Writer) // for the default format; default: Header and Rows in aligned columns
}

// Logf writes a line with the time to the standard error of a long-running command.
func Logf(cmd *cobra.Command, format string, args ...any) {
	fmt.Fprintf(cmd.ErrOrStderr(), "%s %s\n", time.Now().Format(time.DateTime), fmt.Sprintf(format, args...))
}
