package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/config"
)

func TestManPages_DescribeAllCommandsAndFlags(t *testing.T) {
	root, dir := newRoot(), filepath.Join(t.TempDir(), "man1")
	root.SetArgs([]string{"man", dir})
	if err := root.Execute(); err != nil {
		t.Fatal(err)
	}
	page := func(name string) string {
		text, err := os.ReadFile(filepath.Join(dir, name+".1"))
		if err != nil {
			t.Error(err)
		}
		return strings.ReplaceAll(string(text), `\-`, "-")
	}
	var visit func(cmd *cobra.Command)
	visit = func(cmd *cobra.Command) {
		if text := page(strings.ReplaceAll(cmd.CommandPath(), " ", "-")); !strings.Contains(text, cmd.Short) {
			t.Errorf("the page of %s lacks %q", cmd.CommandPath(), cmd.Short)
		}
		for _, sub := range cmd.Commands() {
			if sub.IsAvailableCommand() && !sub.IsAdditionalHelpTopicCommand() {
				visit(sub)
			}
		}
	}
	visit(root)
	server := page("kvorum-server")
	for _, f := range config.Flags() {
		if !strings.Contains(server, "--"+f.Name) {
			t.Errorf("the page of the server lacks --%s", f.Name)
		}
	}
	if get := page("kvorum-get"); !strings.Contains(get, "kvorum get <key> [range_end]") || !strings.Contains(get, "begin with <key>") {
		t.Errorf("placeholders are missing:\n%s", get)
	}
	if !strings.Contains(page("kvorum"), "--endpoints") {
		t.Error("the first page lacks the flags of all commands")
	}
}
