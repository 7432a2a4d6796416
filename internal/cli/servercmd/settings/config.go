// Package settings implements the command config, which checks and shows the settings of a server.
package settings

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/cli/servercmd/local"
	"github.com/kvorum/kvorum/internal/cli/servercmd/serve"
	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/server"
	"github.com/kvorum/kvorum/internal/system/configerr"
	"github.com/kvorum/kvorum/internal/system/datadir"
	"github.com/kvorum/kvorum/internal/system/readonce"
)

// Command returns the command config.
func Command(*cli.App) *cobra.Command {
	// Package config parses the flags, which are those of the server.
	inspecting := func(use, short, long, example string, do func(cmd *cobra.Command, r config.Report, asJSON bool) error) *cobra.Command {
		return &cobra.Command{
			Use: use + " [FILE] [flags of the server]", Short: short, Long: long, Example: example,
			DisableFlagParsing: true,
			ValidArgsFunction:  serve.CompleteServerFlags,
			RunE: func(cmd *cobra.Command, args []string) error {
				args, asJSON, err := outputFormat(args)
				if err != nil {
					return err
				}
				r, err := inspect(args)
				if err != nil {
					return cmd.Help()
				}
				if len(r.Errors) == 0 {
					if datadir.IsNew(r.DataDir()) {
						r.CheckBootstrap(cmd.Context())
					}
				}
				return do(cmd, r, asJSON)
			},
		}
	}
	cmd := &cobra.Command{
		Use:     "config",
		Short:   "Check and show the configuration of a server: check, show, schema",
		Example: "kvorum config check /etc/kvorum.yaml",
	}
	cli.Family(cmd,
		inspecting("check", "Report all errors in the configuration of a server",
			"Read the configuration as \"kvorum server\" would: from the flags, the environment and the file. Report all\nerrors and warnings at once, with line numbers. The exit code is 1 if a server would not start, or all its\nbackups would fail, on any machine. Problems with the files and ports of this machine are warnings.\n\nFILE is a configuration file (--config-file), or a file of environment variables that systemd reads for the\nserver, such as /etc/etcd/etcd.conf.",
			"kvorum config check /etc/kvorum.yaml\nkvorum config check --name m1 --listen-client-urls https://10.0.0.1:2379", checkConfig),
		inspecting("show", "Show the value of each setting and where it comes from",
			"Show the value of each setting that \"kvorum server\" would use, and where it comes from: the default, the\nfile, the environment or a flag. Passwords and tokens are hidden. -w json prints JSON.",
			"kvorum config show /etc/kvorum.yaml\nkvorum config show -w json | jq '.[] | select(.source != \"default\")'", showConfig),
		&cobra.Command{
			Use: "schema", Short: "Print the JSON schema of the configuration file", Args: cobra.NoArgs,
			Long:    "Print the JSON schema of the configuration file, for completion and validation in editors.",
			Example: "kvorum config schema > kvorum.schema.json",
			RunE: func(cmd *cobra.Command, _ []string) error {
				text, err := config.Schema()
				if err == nil {
					_, err = cmd.OutOrStdout().Write(text)
				}
				return err
			},
		},
	)
	return cmd
}

// inspect returns what a server would say about its settings. The first argument may be a configuration file, or a
// file of environment variables that systemd reads for the server.
func inspect(args []string) (config.Report, error) {
	if len(args) == 0 || strings.HasPrefix(args[0], "-") {
		return config.Inspect(args, os.Environ(), "kvorum")
	}
	if args[0] == "" {
		return config.Report{Errors: []string{"the file name is empty: name a file, or remove the argument"}}, nil
	}
	if text, err := readonce.File(args[0]); err == nil { // otherwise the configuration file causes a better error
		variables, ok, err := config.ParseVariables(args[0], text)
		if err != nil {
			return config.Report{Errors: []string{err.Error()}}, nil
		}
		if ok {
			env := append(slices.DeleteFunc(os.Environ(), isSetting), local.UnitEnvFor(args[0])...)
			return config.InspectVariables(variables, args[1:], env, "kvorum")
		}
	}
	return config.Inspect(append([]string{"--config-file", args[0]}, args[1:]...), os.Environ(), "kvorum")
}

func isSetting(variable string) bool {
	name, _, _ := strings.Cut(variable, "=")
	return strings.HasPrefix(name, "ETCD_") || strings.HasPrefix(name, "KVORUM_")
}

// outputFormat removes -w or --write-out from the arguments.
func outputFormat(args []string) (rest []string, asJSON bool, err error) {
	for i, arg := range args {
		name, format, ok := strings.Cut(arg, "=")
		if name != "-w" && name != "--write-out" {
			continue
		}
		end := i + 1
		if !ok && end < len(args) {
			format, end = args[end], end+1
		}
		if format != "json" && format != "simple" {
			return nil, false, fmt.Errorf("--write-out must be simple or json, not %q", format)
		}
		return slices.Concat(args[:i], args[end:]), format == "json", nil
	}
	return args, false, nil
}

func checkConfig(cmd *cobra.Command, r config.Report, asJSON bool) error {
	out := cmd.OutOrStdout()
	warnings := 0
	problems, backups := r.Rehearse(func(s *config.Server) configerr.Found { return server.Options{Settings: s}.Check(cmd.Context()) })
	failure := "a server would not start with this configuration"
	if backups != "" {
		if len(r.Errors) == 0 {
			failure = "a server would make no backups with this configuration"
		}
		r.Errors = append(r.Errors, backups)
	}
	for _, text := range problems {
		r.Notes = append(r.Notes, config.Note{Level: slog.LevelWarn, Text: "on this machine: " + text})
	}
	if asJSON {
		report := struct {
			Errors   []string `json:"errors"`
			Warnings []string `json:"warnings"`
		}{Errors: append([]string{}, r.Errors...), Warnings: []string{}}
		for _, n := range r.Notes {
			if n.Level > 0 {
				report.Warnings = append(report.Warnings, n.Text)
			}
		}
		if err := json.NewEncoder(out).Encode(report); err != nil {
			return err
		}
	} else {
		for _, text := range r.Errors {
			fmt.Fprintln(out, "error:  ", text)
		}
		for _, n := range r.Notes {
			if n.Level > 0 {
				fmt.Fprintln(out, "warning:", n.Text)
				warnings++
			}
		}
	}
	if len(r.Errors) > 0 {
		return errors.New(failure)
	}
	if !asJSON && warnings == len(problems) { // It may be meant for another machine.
		fmt.Fprintln(out, "The configuration is valid.")
	}
	if !asJSON && len(problems) > 0 {
		fmt.Fprintln(out, "But on this machine and as this user, a server would not start with it.")
	}
	return nil
}

func showConfig(cmd *cobra.Command, r config.Report, asJSON bool) error {
	if len(r.Errors) > 0 {
		return errors.New(strings.Join(r.Errors, "\n"))
	}
	if asJSON {
		return json.NewEncoder(cmd.OutOrStdout()).Encode(r.Settings)
	}
	return writeSettings(cmd.OutOrStdout(), r.Settings)
}

func writeSettings(out io.Writer, all []config.Effective) error {
	var rows [][]string
	for _, s := range all {
		value := fmt.Sprint(s.Value)
		if list, ok := s.Value.([]string); ok {
			value = strings.Join(list, ",")
		}
		from := s.Source
		if s.From != "" {
			from += " " + s.From
		}
		rows = append(rows, []string{s.Name, value, from})
	}
	p := printer.New(out)
	p.Columns(nil, rows)
	return p.Flush()
}
