package kv

import (
	"context"
	"net/url"
	"time"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/feature/release/publisher"
)

// noteBypassedStages says if the stages of a folder cover a key that was written at once. That costs a request, so it does so only on a
// terminal. Only a member can tell, and errors are ignored.
func noteBypassedStages(ctx context.Context, cmd *cobra.Command, s *cli.Session, key string) {
	if !printer.IsTerminal(cmd.ErrOrStderr()) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	var owner publisher.Owner
	_, err := s.Request(ctx, apiclient.Request{Path: "releases/owner", Query: url.Values{"key": {key}}}, &owner)
	if err == nil && owner.Staged {
		cmd.PrintErrf("The change has bypassed the stages of %s, and reaches all machines at once. The command apply uses them.\n",
			printer.Escape(owner.Folder))
	}
}
