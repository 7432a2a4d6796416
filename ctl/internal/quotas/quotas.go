// Package quotas contains the commands that limit teams and users: quota, user suspend and user resume.
package quotas

import (
	"fmt"
	"math"
	"net/http"
	"net/url"
	"strconv"
	"text/tabwriter"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/ctl/internal/app"
	"github.com/kvorum/kvorum/ctl/internal/cli"
	"github.com/kvorum/kvorum/ctl/internal/exit"
	"github.com/kvorum/kvorum/ctl/internal/printer"
	"github.com/kvorum/kvorum/internal/client/apiclient"
)

// list adds the output of the commands to a response.
type list apiclient.Quotas

// send sends a request, and prints the response with simple unless JSON is requested.
func send(a *app.App, cmd *cobra.Command, method, path string, query url.Values, simple func(list, *printer.Printer)) error {
	if err := a.NoTable(); err != nil {
		return err
	}
	cfg, err := a.Config(cmd)
	if err != nil {
		return err
	}
	var l list
	body, err := a.RequestAPI(cmd, cfg, apiclient.Request{Method: method, Path: path, Query: query}, nil, &l)
	if err != nil {
		return err
	}
	return a.Print(cmd, printer.Output{JSON: body, Simple: func(p *printer.Printer) { simple(l, p) }})
}

// Command returns the command quota.
func Command(a *app.App) *cobra.Command {
	return app.Family(&cobra.Command{
		Use:     "quota",
		Short:   "Limit the space of a prefix, or a user's leases and watchers: set, list, delete",
		GroupID: cli.GroupUsers,
		Example: `
{{program}} quota set /shop/ --bytes 1GiB --keys 100000
{{program}} quota list`,
	}, setCommand(a), listCommand(a), deleteCommand(a))
}

// subject returns the path and the query for a prefix in the arguments, or for a user.
func subject(args []string, user string) (path string, query url.Values, err error) {
	switch {
	case len(args) == 1 && user == "":
		return "quotas/prefix", url.Values{"prefix": args}, nil
	case len(args) == 0 && user != "":
		return "quotas/user", url.Values{"user": {user}}, nil
	}
	return "", nil, exit.BadArgsf("specify either one prefix or --for-user")
}

func setCommand(a *app.App) *cobra.Command {
	var user, size string
	cmd := &cobra.Command{
		Use:   "set [prefix]",
		Short: "Set the quota of a prefix or a user",
		Long: `Set the quota of a prefix, or with --for-user that of a user. A limit that is not
given stays as it is, and 0 removes one. Bytes include history until it is
compacted. Prefixes with quotas cannot overlap.`,
		Example: `
{{program}} quota set /shop/ --bytes 1GiB --keys 100000
{{program}} quota set --for-user alice --leases 1000 --watchers 5000`,
		RunE: func(cmd *cobra.Command, args []string) error {
			path, query, err := subject(args, user)
			if err != nil {
				return err
			}
			own, other := []string{"bytes", "keys"}, []string{"leases", "watchers"}
			if user != "" {
				own, other = other, own
			}
			changed := cmd.Flags().Changed
			if changed(other[0]) || changed(other[1]) || !changed(own[0]) && !changed(own[1]) {
				return exit.BadArgsf("a prefix takes --bytes or --keys, and --for-user takes --leases or --watchers")
			}
			for _, name := range own {
				if changed(name) {
					query.Set(name, cmd.Flag(name).Value.String())
				}
			}
			if changed("bytes") {
				n, err := humanize.ParseBytes(size)
				if err != nil || n > math.MaxInt64 {
					return exit.BadArgsf("--bytes %q is not a size such as 500MiB or 1GiB", size)
				}
				query.Set("bytes", strconv.FormatUint(n, 10))
			}
			return send(a, cmd, http.MethodPut, path, query, func(l list, p *printer.Printer) {
				if len(l.Prefixes)+len(l.Users) == 0 { // the response lists only this quota
					p.Linef("Quota deleted")
					return
				}
				l.print(p)
				l.warn(cmd)
			})
		},
	}
	cmd.Flags().StringVar(&size, "bytes", "", "size of the keys, values and history below the prefix, such as 1GiB")
	cmd.Flags().Uint64("keys", 0, "number of keys below the prefix")
	cmd.Flags().StringVar(&user, "for-user", "", "set the quota of this user")
	cmd.Flags().Uint64("leases", 0, "number of the user's leases")
	cmd.Flags().Uint64("watchers", 0, "number of the user's watchers on each member")
	return cmd
}

func listCommand(a *app.App) *cobra.Command {
	return &cobra.Command{
		Use:     "list",
		Short:   "List quotas with their usage, and suspended users",
		Example: "{{program}} quota list",
		Args:    app.AtMost(0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return send(a, cmd, http.MethodGet, "quotas", nil, list.print)
		},
	}
}

func deleteCommand(a *app.App) *cobra.Command {
	var user string
	cmd := &cobra.Command{
		Use:   "delete [prefix]",
		Short: "Delete the quota of a prefix or a user",
		Example: `
{{program}} quota delete /shop/
{{program}} quota delete --for-user alice`,
		RunE: func(cmd *cobra.Command, args []string) error {
			path, query, err := subject(args, user)
			if err != nil {
				return err
			}
			return send(a, cmd, http.MethodDelete, path, query, func(_ list, p *printer.Printer) { p.Linef("Quota deleted") })
		},
	}
	cmd.Flags().StringVar(&user, "for-user", "", "delete the quota of this user")
	return cmd
}

func count(n uint64) string { return strconv.FormatUint(n, 10) }

func limit(n uint64, format func(uint64) string) string {
	if n == 0 {
		return "-"
	}
	return format(n)
}

func (l list) print(p *printer.Printer) {
	if len(l.Prefixes)+len(l.Users) == 0 {
		p.Linef("No quotas")
	}
	w := tabwriter.NewWriter(p, 0, 0, 2, ' ', 0)
	defer w.Flush()
	if len(l.Prefixes) > 0 {
		fmt.Fprintln(w, "PREFIX\tBYTES\tHISTORY\tMAX BYTES\tKEYS\tMAX KEYS")
	}
	for _, q := range l.Prefixes {
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%d\t%s\n", cli.Cell(q.Name()), humanize.IBytes(q.Bytes),
			humanize.IBytes(q.HistoryBytes), limit(q.BytesMax, humanize.IBytes), q.Keys, limit(q.KeysMax, count))
	}
	if len(l.Users) > 0 {
		if len(l.Prefixes) > 0 {
			fmt.Fprintln(w)
		}
		fmt.Fprintln(w, "USER\tLEASES\tMAX LEASES\tMAX WATCHERS\tSUSPENDED")
	}
	for _, q := range l.Users {
		fmt.Fprintf(w, "%s\t%d\t%s\t%s\t%t\n", cli.Cell(q.User), q.Leases, limit(q.LeasesMax, count),
			limit(q.WatchersMax, count), q.Suspended)
	}
}

// warn prints why a change may not have the intended effect.
func (l list) warn(cmd *cobra.Command) {
	for _, q := range l.Prefixes {
		if q.BytesMax > 0 && !l.AutoCompaction {
			cmd.PrintErrln("Warning: automatic compaction is off. History counts toward the quota, and deleting keys " +
				"does not free it. Start all members with --auto-compaction-retention, such as 1h.")
		}
		if q.BytesMax > 0 && q.Bytes >= q.BytesMax || q.KeysMax > 0 && q.Keys >= q.KeysMax {
			cmd.PrintErrln("Warning: the prefix has already reached this quota.")
		}
	}
	if len(l.Users) > 0 && !l.Auth {
		cmd.PrintErrln("Warning: this has no effect until authentication is enabled.")
	}
}
