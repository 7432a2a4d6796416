// Package discovery contains the commands register, services and drain. They use the gRPC services, so they work
// with any setting of --console.
package discovery

import (
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/ctl/internal/cli"
	"github.com/kvorum/kvorum/ctl/internal/exit"
	"github.com/kvorum/kvorum/internal/base/shell"
	"github.com/kvorum/kvorum/internal/client/coord"
	"github.com/kvorum/kvorum/internal/client/services"
)

// Group is the group of the commands in the help.
var Group = &cobra.Group{ID: "services", Title: "Service discovery commands:"}

// Commands returns the commands.
func Commands(env cli.Env) []*cobra.Command {
	return []*cobra.Command{registerCommand(env), servicesCommand(env), drainCommand(env)}
}

func servicesCommand(env cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:     "services [service]",
		Short:   "List services, or the instances of one and why they get no traffic",
		GroupID: Group.ID,
		Long: `List all services with the number of instances in each status, or the instances of one service.

  passing  gets traffic
  failing  a check fails, or the instance is starting or stopping
  silent   its heartbeats have stopped; gets traffic only if no instance is passing
  drained  taken out by "{{program}} drain"
  standby  registered with --leader, and does not lead`,
		Example: `
{{program}} services
{{program}} services web -w json`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			name := strings.Join(args, "")
			if len(args) > 0 {
				if err := services.CheckName("the service name", name); err != nil {
					return err
				}
			}
			return env.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
				catalog, err := services.Read(ctx, s.Store, name, s.Timeout)
				if name == "" && coord.Is(err, rpctypes.ErrPermissionDenied) {
					return &exit.Failure{
						Code: exit.Permission, Err: rpctypes.ErrPermissionDenied,
						Hint: "Listing all services needs read permission on the prefix /kvorum/services/. " +
							"To list one: {{program}} services NAME",
					}
				} else if err != nil {
					return needsPermission(err, "read", name)
				}
				if name == "" {
					all, _ := catalog.Services()
					return env.Print(cmd, summaries(all))
				}
				service := catalog.Service(name)
				if len(service.Instances) == 0 {
					return &exit.Failure{
						Code: exit.NotFound, Err: fmt.Errorf("the service %s has no instances", name),
						Hint: "To list all services: {{program}} services",
					}
				}
				return env.Print(cmd, instances(service))
			})
		},
	}
}

// needsPermission adds the grants for a service, and for further keys, to a denied request.
func needsPermission(err error, permission, service string, keys ...string) error {
	subject, grants := "the service "+service, []string{"--service " + service}
	if len(keys) > 0 {
		subject += " and the keys of --also"
	}
	for _, key := range keys {
		grants = append(grants, shell.Quote(key))
	}
	return exit.NeedsGrants(err, permission, subject, grants...)
}

func summaries(all []*services.Service) cli.Result {
	list := services.Summarize(all)
	r := cli.Result{JSON: list, Header: []string{"service"}}
	for _, status := range services.Statuses {
		r.Header = append(r.Header, string(status))
	}
	for _, s := range list {
		row := []string{s.Name}
		for _, status := range services.Statuses {
			row = append(row, strconv.Itoa(s.Instances[status]))
		}
		r.Rows = append(r.Rows, row)
	}
	return r
}

func instances(s *services.Service) cli.Result {
	r := cli.Result{JSON: s.Instances, Header: []string{"id", "address", "status", "for", "weight", "tags", "remarks"}}
	for _, in := range s.Instances {
		age := "-"
		if in.Since != nil {
			age = cli.Age(*in.Since)
		}
		remarks := strings.Trim(in.Reason+"; "+in.Note, "; ")
		r.Rows = append(r.Rows, []string{
			cli.Cell(in.ID), cli.Cell(in.Addr), string(in.Status), age, strconv.Itoa(in.Weight),
			cli.Cell(strings.Join(in.Tags, ",")), cli.Cell(remarks),
		})
	}
	return r
}

func drainCommand(env cli.Env) *cobra.Command {
	var reason string
	var undo bool
	cmd := &cobra.Command{
		Use:     "drain <service>/<id>",
		Short:   "Take an instance of a service out of traffic, or return it",
		GroupID: Group.ID,
		Long: `Take an instance out of traffic until --undo, even if it restarts. The instance keeps running.
DNS clients may use its address for another five seconds.`,
		Example: `
{{program}} drain web/n1 --reason "kernel update"
{{program}} drain web/n1 --undo`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			name, id, ok := strings.Cut(args[0], "/")
			if !ok {
				return &exit.Failure{
					Code: exit.BadArgs, Err: fmt.Errorf("%q: expected SERVICE/ID", args[0]),
					Hint: "To list the IDs of a service: {{program}} services SERVICE",
				}
			}
			result := cli.Result{
				JSON:   map[string]any{"service": name, "id": id, "drained": !undo},
				Header: []string{"service", "id", "drained"}, Rows: [][]string{{name, id, strconv.FormatBool(!undo)}},
			}
			return env.Connect(cmd, func(ctx context.Context, s *cli.Session) (err error) {
				ctx, cancel := context.WithTimeout(ctx, s.Timeout)
				defer cancel()
				text := fmt.Sprintf("%s is drained. To return it: %s drain %[1]s --undo", args[0], cmd.Root().Name())
				if undo {
					text = args[0] + " gets traffic again with its next heartbeat, if its checks pass."
					_, err = services.Undrain(ctx, s.Store, name, id)
				} else {
					_, err = services.Drain(ctx, s.Store, name, id, reason)
				}
				if err != nil {
					return needsPermission(err, "readwrite", name)
				}
				result.Text = func(w io.Writer) { fmt.Fprintln(w, text) }
				return env.Print(cmd, result)
			})
		},
	}
	cmd.Flags().StringVar(&reason, "reason", "", "why the instance is drained, for other operators")
	cmd.Flags().BoolVar(&undo, "undo", false, "return the instance to traffic")
	return cmd
}
