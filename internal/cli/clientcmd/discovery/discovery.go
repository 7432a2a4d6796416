// Package discovery contains the commands register, services and drain. They use the gRPC services, so they work
// with any setting of --console.
package discovery

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/internal/feature/services"
)

// ServicesCommand returns the command services.
func ServicesCommand(a *cli.App) *cobra.Command {
	return a.Listing(&cobra.Command{
		Use:   "services [service]",
		Short: "List services, or the instances of one with their health",
		Long: `List all services with the number of instances in each status, or the instances of one service.

  passing  gets traffic
  failing  a check fails, or the instance is starting or stopping
  silent   its heartbeats have stopped; gets traffic only if no instance is passing
  drained  taken out by "{{program}} drain"
  standby  registered with --leader, and is not the leader`,
		Example: `
{{program}} services
{{program}} services web -w json`,
		Args: cli.AtMost(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return listServices(a, cmd)
			}
			name := args[0]
			if err := services.CheckName("the service name", name); err != nil {
				return err
			}
			return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
				catalog, err := services.Read(ctx, s.Store, name, s.Timeout)
				if err != nil {
					return err
				}
				service := catalog.Service(name)
				if len(service.Instances) == 0 {
					return &exit.Failure{
						Code: exit.NotFound, Err: fmt.Errorf("the service %s has no instances", name),
						Hint: "To list all services: {{program}} services",
					}
				}
				return a.Print(cmd, instances(catalog.CheckDrained(ctx, s.Store, service)))
			}, cli.NoDeadline, cli.Needs(rights.Read(rights.Service(name))))
		},
	}, hasInstances)
}

func hasInstances(ctx context.Context, s *cli.Session, name string) (bool, error) {
	catalog, err := services.Read(ctx, s.Store, name, s.Timeout)
	return err == nil && len(catalog.Service(name).Instances) > 0, err
}

// listServices prints the services that the user may read.
func listServices(a *cli.App, cmd *cobra.Command) error {
	need := rights.List(rights.Prefix(services.Prefix))
	return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
		catalog, err := services.Read(ctx, s.Store, "", s.Timeout)
		if err == nil {
			all, _ := catalog.Services()
			return a.Print(cmd, summaries(services.Summarize(all)))
		}
		var visible struct{ Services []services.Summary }
		if !cli.IsDenial(err) || !s.ListVisible(ctx, cmd, "services", &visible) {
			return err
		}
		return a.Print(cmd, summaries(visible.Services))
	}, cli.NoDeadline, cli.Needs(need))
}

func summaries(list []services.Summary) printer.Output {
	header := []string{"service"}
	for _, status := range services.Statuses {
		header = append(header, string(status))
	}
	var rows [][]string
	for _, s := range list {
		row := []string{s.Name}
		for _, status := range services.Statuses {
			row = append(row, strconv.Itoa(s.Instances[status]))
		}
		rows = append(rows, row)
	}
	return printer.Tabular(list, header, rows)
}

func instances(all []services.Instance) printer.Output {
	var rows [][]string
	for _, in := range all {
		age := "-"
		if in.Since != nil {
			age = printer.Age(*in.Since)
		}
		rows = append(rows, []string{
			printer.Cell(in.ID), printer.Cell(in.Addr), string(in.Status), age, strconv.Itoa(in.Weight),
			printer.Cell(strings.Join(in.Tags, ",")), printer.Cell(remarks(in)),
		})
	}
	return printer.Tabular(all, []string{"id", "address", "status", "for", "weight", "tags", "remarks"}, rows)
}

func remarks(in services.Instance) string {
	texts := []string{in.Reason}
	switch in.Heartbeats {
	case services.HeartbeatsStopped:
		texts = append(texts, "its heartbeats have stopped")
	case services.HeartbeatsUnchecked:
		texts = append(texts, "its heartbeats were not checked")
	}
	if in.Failing != "" {
		texts = append(texts, "its check fails: "+in.Failing)
	}
	return strings.Join(slices.DeleteFunc(append(texts, in.Note), func(text string) bool { return text == "" }), "; ")
}

// DrainCommand returns the command drain.
func DrainCommand(a *cli.App) *cobra.Command {
	var reason string
	var undo bool
	cmd := &cobra.Command{
		Use:   "drain <service>/<id>",
		Short: "Take an instance of a service out of traffic, or return it",
		Long: `Take an instance out of traffic until --undo, even if it restarts. The instance keeps running.
DNS clients may use its address for another five seconds.`,
		Example: `
{{program}} drain web/n1 --reason "kernel update"
{{program}} drain web/n1 --undo`,
		Args: cli.OneArg("SERVICE/ID"),
		RunE: func(cmd *cobra.Command, args []string) error {
			name, id, ok := strings.Cut(args[0], "/")
			if !ok {
				return &exit.Failure{
					Code: exit.BadArgs, Err: fmt.Errorf("%q: expected SERVICE/ID", args[0]),
					Hint: "To list the IDs of a service: {{program}} services SERVICE",
				}
			}
			result := printer.Tabular(map[string]any{"service": name, "id": id, "drained": !undo},
				[]string{"service", "id", "drained"}, [][]string{{name, id, strconv.FormatBool(!undo)}})
			return a.Connect(cmd, func(ctx context.Context, s *cli.Session) (err error) {
				text := fmt.Sprintf("%s is drained. To return it: %s drain %[1]s --undo", args[0], cmd.Root().Name())
				if undo {
					text = args[0] + " gets traffic again with its next heartbeat, if its checks pass."
				}
				d := services.Drain{Service: name, ID: id, Reason: reason, Undo: undo}
				if name == machines.Service {
					s.Need(rights.Write(rights.SomeReports()))
					_, err = s.Machines().Drain(ctx, d)
				} else {
					s.Need(rights.Write(rights.Service(name)))
					_, err = d.Apply(ctx, s.Store)
				}
				if err != nil {
					return err
				}
				result.Simple = func(p *printer.Printer) { p.Linef("%s", text) }
				return a.Print(cmd, result)
			})
		},
	}
	cmd.Flags().StringVar(&reason, "reason", "", "why the instance is drained, for other operators")
	cmd.Flags().BoolVar(&undo, "undo", false, "return the instance to traffic")
	return cmd
}
