// Package quotas contains the commands that limit teams and users: quota, user suspend and user resume.
package quotas

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"net/http"
	"net/url"
	"slices"
	"strconv"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/protocol/keyspace"
)

// list adds the output of the commands to a response.
type list apiclient.Quotas

// send sends a request for each query, and prints the responses as one: with simple, unless JSON is requested. A service
// or lock may have only one of its two quotas, so an error does not end a deletion.
func send(a *cli.App, cmd *cobra.Command, method, path string, simple func(list, *printer.Printer), queries ...url.Values) error {
	if err := a.NoTable(); err != nil {
		return err
	}
	return a.Connect(cmd, func(ctx context.Context, s *cli.Session) (failed error) {
		var all list
		var result any
		for i, query := range queries {
			var l list
			body, err := s.Request(ctx, apiclient.Request{Method: method, Path: path, Query: query}, &l)
			failed = cmp.Or(failed, err)
			if err != nil && method != http.MethodDelete {
				break
			}
			l.Prefixes = cli.List(append(all.Prefixes, l.Prefixes...)) // each response lists only its own quota
			all, result = l, l
			if i == 0 {
				result = body // includes the fields of later versions
			}
		}
		if failed != nil {
			return failed
		}
		return a.Print(cmd, printer.Output{JSON: result, Simple: func(p *printer.Printer) { simple(all, p) }})
	})
}

// Command returns the command quota.
func Command(a *cli.App) *cobra.Command {
	return cli.Family(&cobra.Command{
		Use:   "quota",
		Short: "Limit the space of a prefix, or a user's leases and watchers: set, list, delete",
		Example: `
{{program}} quota set /shop/ --bytes 1GiB --keys 100000
{{program}} quota list`,
	}, setCommand(a), listCommand(a), deleteCommand(a))
}

func setCommand(a *cli.App) *cobra.Command {
	var t target
	var size string
	cmd := &cobra.Command{
		Use:   "set [prefix]",
		Short: "Set the quota of a prefix, queue, service, lock or user",
		Long: `Set the quota of a prefix, or with --for-user that of a user. A limit that is not
given stays as it is, and 0 removes one. Bytes include history until it is
compacted. Prefixes with quotas cannot overlap.

--queue, --service and --lock select the prefixes of a queue, service or lock. A
service or lock has two, and each gets the limits. With --prefix, all names that
begin with the given one share the quota.`,
		Example: `
{{program}} quota set /shop/ --bytes 1GiB --keys 100000
{{program}} quota set --queue mail --bytes 100MiB
{{program}} quota set --lock shop- --prefix --keys 1000
{{program}} quota set --for-user alice --leases 1000 --watchers 5000`,
		RunE: func(cmd *cobra.Command, args []string) error {
			path, queries, err := t.requests(args, cmd.ErrOrStderr())
			if err != nil {
				return exit.BadArgsf("%w", err)
			}
			own, other := []string{"bytes", "keys"}, []string{"leases", "watchers"}
			if t.user != "" {
				own, other = other, own
			}
			changed := cmd.Flags().Changed
			if changed(other[0]) || changed(other[1]) || (!changed(own[0]) && !changed(own[1])) {
				return exit.BadArgsf("a prefix takes --bytes or --keys, and --for-user takes --leases or --watchers")
			}
			limits := url.Values{}
			for _, name := range own {
				if changed(name) {
					limits.Set(name, cmd.Flag(name).Value.String())
				}
			}
			if changed("bytes") {
				n, err := humanize.ParseBytes(size)
				if err != nil || n > math.MaxInt64 {
					return exit.BadArgsf("--bytes %q is not a size such as 500MiB or 1GiB", size)
				}
				limits.Set("bytes", strconv.FormatUint(n, 10))
			}
			for _, query := range queries {
				maps.Copy(query, limits)
			}
			return send(a, cmd, http.MethodPut, path, func(l list, p *printer.Printer) {
				if len(l.Prefixes)+len(l.Users) == 0 {
					p.Linef("Quota deleted")
					return
				}
				l.print(p)
				l.warn(cmd)
			}, queries...)
		},
	}
	cmd.Flags().StringVar(&size, "bytes", "", "size of the keys, values and history below the prefix, such as 1GiB")
	cmd.Flags().Uint64("keys", 0, "number of keys below the prefix")
	t.register(cmd.Flags(), "set")
	cmd.Flags().Uint64("leases", 0, "number of the user's leases")
	cmd.Flags().Uint64("watchers", 0, "number of the user's watchers on each member")
	return cmd
}

func listCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "list",
		Short:   "List quotas with their usage, and suspended users",
		Example: "{{program}} quota list",
		Args:    cli.AtMost(0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return send(a, cmd, http.MethodGet, "quotas", list.print, nil)
		},
	}
}

func deleteCommand(a *cli.App) *cobra.Command {
	var t target
	cmd := &cobra.Command{
		Use:   "delete [prefix]",
		Short: "Delete the quota of a prefix, queue, service, lock or user",
		Example: `
{{program}} quota delete /shop/
{{program}} quota delete --for-user alice`,
		RunE: func(cmd *cobra.Command, args []string) error {
			path, queries, err := t.requests(args, cmd.ErrOrStderr())
			if err != nil {
				return exit.BadArgsf("%w", err)
			}
			return send(a, cmd, http.MethodDelete, path, func(_ list, p *printer.Printer) { p.Linef("Quota deleted") }, queries...)
		},
	}
	t.register(cmd.Flags(), "delete")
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
	if len(l.Prefixes) > 0 {
		p.Columns(l.prefixTable())
	}
	if slices.ContainsFunc(l.Prefixes, l.fitsWithoutHistory) {
		p.Linef("\nThe history of a queue does not count towards its quota.\nIt does once the store is half full.")
	}
	if len(l.Users) > 0 {
		if len(l.Prefixes) > 0 {
			p.Linef("")
		}
		p.Columns(l.userTable())
	}
}

// prefixTable has a column of names only if a prefix belongs to a queue or service.
func (l list) prefixTable() (header []string, rows [][]string) {
	header = []string{"prefix", "bytes", "history", "max bytes", "keys", "max keys"}
	if slices.ContainsFunc(l.Prefixes, func(q apiclient.PrefixQuota) bool { return keyspace.SubjectTitle(q.Name()) != "" }) {
		header = append(header, "name")
	}
	for _, q := range l.Prefixes {
		row := []string{
			printer.Cell(q.Name()), humanize.IBytes(q.Bytes), humanize.IBytes(q.HistoryBytes), limit(q.BytesMax, humanize.IBytes),
			count(q.Keys), limit(q.KeysMax, count), printer.Cell(keyspace.SubjectTitle(q.Name())),
		}
		rows = append(rows, row[:len(header)])
	}
	return header, rows
}

func (l list) userTable() (header []string, rows [][]string) {
	for _, q := range l.Users {
		rows = append(rows, []string{
			printer.Cell(q.User), fmt.Sprint(q.Leases), limit(q.LeasesMax, count), limit(q.WatchersMax, count), fmt.Sprint(q.Suspended),
		})
	}
	return []string{"user", "leases", "max leases", "max watchers", "suspended"}, rows
}

// fitsWithoutHistory reports whether a prefix is within its quota only because its history does not count.
func (l list) fitsWithoutHistory(q apiclient.PrefixQuota) bool {
	return q.Bytes > q.BytesMax && apiclient.Quotas(l).ChargedBytes(q) < q.BytesMax
}

// warn prints why a change may not have the intended effect.
func (l list) warn(cmd *cobra.Command) {
	limitsBytes, reached := false, false
	for _, q := range l.Prefixes {
		limitsBytes = limitsBytes || (q.BytesMax > 0 && !keyspace.InQueues(q.Name()))
		bytes := apiclient.Quotas(l).ChargedBytes(q)
		reached = reached || (q.BytesMax > 0 && bytes >= q.BytesMax) || (q.KeysMax > 0 && q.Keys >= q.KeysMax)
	}
	if limitsBytes && !l.AutoCompaction {
		cmd.PrintErrln("Warning: automatic compaction is off. History counts toward the quota, and deleting keys " +
			"does not free it. Start all members with --auto-compaction-when-full.")
	}
	if reached {
		cmd.PrintErrln("Warning: the prefix has already reached this quota.")
	}
	if len(l.Users) > 0 && !l.Auth {
		cmd.PrintErrln("Warning: this has no effect until authentication is enabled.")
	}
}
