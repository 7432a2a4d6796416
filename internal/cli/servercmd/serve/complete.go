package serve

import (
	"strings"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/config"
)

// CompleteServerFlags completes the flags that package config parses.
func CompleteServerFlags(_ *cobra.Command, _ []string, begin string) (all []string, _ cobra.ShellCompDirective) {
	if !strings.HasPrefix(begin, "-") {
		return nil, cobra.ShellCompDirectiveDefault // a file, for example
	}
	for _, f := range config.Flags() {
		if name := "--" + f.Name; strings.HasPrefix(name, begin) {
			summary, _, _ := strings.Cut(f.Help, ". ")
			all = append(all, name+"\t"+strings.TrimSuffix(summary, "."))
		}
	}
	return all, cobra.ShellCompDirectiveNoFileComp
}
