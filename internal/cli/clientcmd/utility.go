package clientcmd

import (
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"
	"go.etcd.io/etcd/api/v3/version"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/system/buildinfo"
)

func versionCommand(a *cli.App) *cobra.Command {
	return cli.Narrated(&cobra.Command{
		Use:     "version",
		Short:   "Print the versions of the client and of the API",
		Args:    cobra.NoArgs,
		Example: "{{program}} version",
		RunE:    func(cmd *cobra.Command, _ []string) error { return printVersions(a, cmd) },
	})
}

func printVersions(a *cli.App, cmd *cobra.Command) error {
	// Scripts choose flags by the version of etcd's programs.
	release := buildinfo.ServerVersion
	if a.Called != Etcdctl && a.Called != Etcdutl {
		release = buildinfo.Version()
	}
	cli.SetResult(cmd, cli.Object{"version": release, "api_version": version.APIVersion})
	_, err := fmt.Fprintf(cmd.OutOrStdout(), "%s version: %s\nAPI version: %s\n", a.Called, release, version.APIVersion)
	return err
}

func completionCommand(*cli.App) *cobra.Command {
	var plain bool
	cmd := &cobra.Command{
		Use:       "completion bash|zsh|fish|powershell",
		Short:     "Print a completion script for your shell",
		ValidArgs: []string{"bash", "zsh", "fish", "powershell"},
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) != 1 || !slices.Contains(cmd.ValidArgs, args[0]) {
				return &exit.Failure{Code: exit.Usage, Err: errors.New("completion requires the name of a shell: bash, zsh, fish or powershell")}
			}
			return nil
		},
		Example: `
source <({{program}} completion bash)                                 # this shell
{{program}} completion bash > /etc/bash_completion.d/{{program}}      # every bash
{{program}} completion zsh > "${fpath[1]}/_{{program}}"               # every zsh
{{program}} completion fish > ~/.config/fish/completions/{{program}}.fish`,
		RunE: func(cmd *cobra.Command, args []string) error {
			root, out := cmd.Root(), cmd.OutOrStdout()
			switch args[0] {
			case "zsh":
				if plain {
					return root.GenZshCompletionNoDesc(out)
				}
				return root.GenZshCompletion(out)
			case "fish":
				return root.GenFishCompletion(out, !plain)
			case "powershell":
				if plain {
					return root.GenPowerShellCompletion(out)
				}
				return root.GenPowerShellCompletionWithDesc(out)
			}
			return root.GenBashCompletionV2(out, !plain)
		},
	}
	cmd.Flags().BoolVar(&plain, "no-descriptions", false, "complete without descriptions")
	return cmd
}
