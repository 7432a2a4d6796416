package folders

import (
	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/system/durable"
)

// replacer returns the Replacer for the files that a command writes. Values may be secrets, so new files are private.
func replacer(cmd *cobra.Command) durable.Replacer {
	return durable.Replacer{Warn: func(text string) { warnf(cmd, "%s", text) }}.Private()
}
