package history

import (
	"context"
	"slices"
	"time"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/ctl/internal/app"
	"github.com/kvorum/kvorum/ctl/internal/cli"
	"github.com/kvorum/kvorum/ctl/internal/printer"
)

func EventsCommand(a *app.App) *cobra.Command {
	limit := 100
	cmd := &cobra.Command{
		Use:     "events [prefix]",
		Short:   "List what happened to the cluster, or to the keys with a prefix",
		GroupID: cli.GroupCluster,
		Long: `List the last 100 events of the cluster, oldest first: changes of the leader, of members, alarms and
authentication. With a prefix, list the last changes of the keys that begin with it: when, by which
user, and what.`,
		Example: `
{{program}} events
{{program}} events /shop/      # who changed or deleted what there?`,
		Args: app.AtMost(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.CallAPI(cmd, func(ctx context.Context, c *clientv3.Client, get app.APIGetter) error {
				if len(args) > 0 {
					return keyEvents(ctx, a, cmd, c, get, args[0], limit)
				}
				var found struct {
					Events []struct {
						Time              time.Time
						Kind, Title, Text string
					}
				}
				raw, err := get("events", nil, &found)
				if err != nil {
					return err
				}
				return a.Print(cmd, printer.Output{JSON: raw, Simple: func(p *printer.Printer) {
					for i := range found.Events {
						e := found.Events[len(found.Events)-1-i]
						p.Linef("%s  %-30s  %s", printer.ShowTime(e.Time), e.Title, e.Text)
					}
				}})
			})
		},
	}
	cmd.Flags().IntVar(&limit, "limit", limit, "maximum number of changes of keys, up to 1000")
	return cmd
}

// keyEvents prints the last changes of the keys with a prefix. They are changes of those keys whose last
// changes are the newest.
func keyEvents(ctx context.Context, a *app.App, cmd *cobra.Command, c *clientv3.Client, get app.APIGetter, prefix string, limit int) error {
	last, more, err := lastChanges(ctx, a, c, get, prefix, limit)
	if err != nil {
		return err
	}
	var all []ChangedKey
	for _, one := range last {
		versions, earlier, err := lastVersions(get, one.name(), limit)
		if err != nil {
			return err
		}
		more = more || earlier
		all = append(all, versions...)
	}
	more = more || len(all) > limit
	all = newest(all, limit)
	slices.Reverse(all)
	return printChanges(a, cmd, get, all, more)
}
