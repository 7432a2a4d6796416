// Package man implements the command that writes the manual pages.
package man

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"
	"github.com/spf13/pflag"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/servercmd/serve"
	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/system/buildinfo"
)

// Command returns the command man.
func Command(*cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "man DIR",
		Short: "Write the man pages of all commands to a directory",
		Long: `Write the man pages of all commands to a directory, which is created if it does not exist.
They are dated SOURCE_DATE_EPOCH if it is set, otherwise today.`,
		Example: "kvorum man /usr/local/share/man/man1\nman kvorum-server",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return writePages(cmd.Root(), args[0])
		},
	}
}

// addSettings declares the settings of a server as flags, so that the page of a command lists them.
func addSettings(cmd *cobra.Command) {
	for _, f := range config.Flags() {
		if f.Bool {
			cmd.Flags().Bool(f.Name, f.Default == "true", f.Help)
		} else {
			cmd.Flags().String(f.Name, f.Default, f.Help)
		}
	}
}

func writePages(root *cobra.Command, dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	for _, cmd := range root.Commands() {
		if _, ok := cmd.Annotations[serve.TakesSettings]; ok {
			addSettings(cmd)
		}
	}
	escapeMarkdown(root)
	root.DisableAutoGenTag = true
	header := func() *doc.GenManHeader {
		return &doc.GenManHeader{Section: "1", Source: "kvorum " + buildinfo.Version(), Manual: "kvorum"}
	}
	if err := doc.GenManTree(root, header(), dir); err != nil {
		return err
	}

	// The flags of all client commands are only on the page of the root.
	root.PersistentFlags().VisitAll(func(f *pflag.Flag) { f.Hidden = false })
	page, err := os.Create(filepath.Join(dir, root.Name()+".1"))
	if err != nil {
		return err
	}
	defer page.Close()
	if err := doc.GenMan(root, header(), page); err != nil {
		return fmt.Errorf("write %s: %w", page.Name(), err)
	}
	return page.Close()
}

// escapeMarkdown changes the texts of a command and those below it, which cobra reads as Markdown: <key> would be a tag.
func escapeMarkdown(cmd *cobra.Command) {
	escape := strings.NewReplacer("<", `\<`, "*", `\*`).Replace
	cmd.Use, cmd.Short, cmd.Long = escape(cmd.Use), escape(cmd.Short), escape(cmd.Long)
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) { f.Usage = escape(f.Usage) })
	for _, sub := range cmd.Commands() {
		escapeMarkdown(sub)
	}
}
