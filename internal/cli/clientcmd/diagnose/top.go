package diagnose

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"
	"golang.org/x/term"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/protocol/keyspace"
	"github.com/kvorum/kvorum/internal/system/pause"
)

const (
	topRowsMax = 250 // the most rows that a member returns
	topRefresh = time.Second
)

type topOptions struct {
	by, sort string
	interval time.Duration
	limit    int
	once     bool
	below    string // the folder whose next level is listed, or ""
}

// topRow has the columns of both tables, for sorting.
type topRow struct {
	apiclient.TopRates
	waiting             float64
	keys, size, history int64
}

var topColumns = map[string]func(topRow) float64{
	"calls":    func(r topRow) float64 { return r.Calls },
	"in":       func(r topRow) float64 { return r.Received },
	"out":      func(r topRow) float64 { return r.Sent },
	"written":  func(r topRow) float64 { return r.Written },
	"active":   func(r topRow) float64 { return r.Active },
	"waiting":  func(r topRow) float64 { return r.waiting },
	"watchers": func(r topRow) float64 { return float64(r.Watchers) },
	"leases":   func(r topRow) float64 { return float64(r.Leases) },
	"keys":     func(r topRow) float64 { return float64(r.keys) },
	"size":     func(r topRow) float64 { return float64(r.size) },
	"history":  func(r topRow) float64 { return float64(r.history) },
}

// TopCommand returns the command top.
func TopCommand(a *cli.App) *cobra.Command {
	var o topOptions
	cmd := &cobra.Command{
		Use:   "top [folder]",
		Short: "Show which users and prefixes use the cluster",
		Long: `Show the usage of all members by user and by prefix. A client without a user is
shown by its address, as are logins and the health checks of a proxy. Rates are
averages over the past --interval and lag by up to a second; the command does
not wait. On a terminal, the tables refresh every second.

  IN, OUT   bytes of requests and responses
  WRITTEN   bytes of successful writes, which add to the history
  ACTIVE    average number of calls in progress
  WAITING   average number of those calls that are throttled
  SIZE      bytes stored, including HISTORY, which a compaction can free
  SENDER    the client that sends the most to the prefix

Top-level prefixes are shown, longer ones that have a quota, queues and services. With a
folder, the command prints once what each folder in it stores, the largest first. With
authentication, it requires the role system:monitor.`,
		Example: `
{{program}} top
{{program}} top --by prefix --sort history
{{program}} top /apps/
{{program}} top --interval 1m -w json`,
		Args:              cli.AtMost(1),
		ValidArgsFunction: a.CompleteKey(0),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 {
				o.below = strings.TrimSuffix(args[0], "/") + "/"
				if !cmd.Flags().Changed("sort") {
					o.sort = "size"
				}
			}
			if err := cmp.Or(a.NoTable(), o.check()); err != nil {
				return err
			}
			return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
				get := s.Getter(ctx)
				top, err := o.read(get)
				if err != nil {
					return err
				}
				if o.below != "" {
					return a.Print(cmd, printer.Output{JSON: top, Simple: func(p *printer.Printer) { o.writeBelow(p, top) }})
				}
				out, _ := cmd.OutOrStdout().(*os.File)
				if out != nil && term.IsTerminal(int(out.Fd())) && os.Getenv("TERM") != "dumb" &&
					a.WriteOut == printer.FormatSimple && !o.once {
					return o.refresh(ctx, out, get, top)
				}
				return a.Print(cmd, printer.Output{JSON: top, Simple: func(p *printer.Printer) { o.write(p, top) }})
			}, cli.Needs(rights.Monitor), cli.NoDeadline, cli.OnlyShows)
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&o.by, "by", "", "show only one table: user or prefix")
	flags.StringVar(&o.sort, "sort", "active", "column to sort by, such as calls, out, watchers or size")
	flags.DurationVar(&o.interval, "interval", 5*time.Second, "period over which rates are averaged, up to 1m")
	flags.IntVar(&o.limit, "limit", 20, "number of rows in each table")
	flags.BoolVar(&o.once, "once", false, "print once, also on a terminal")
	return cmd
}

func (o topOptions) check() error {
	switch {
	case o.by != "" && o.by != "user" && o.by != "prefix":
		return exit.BadArgsf("--by must be user or prefix, not %q", o.by)
	case o.below != "" && (o.by == "user" || !slices.Contains([]string{"keys", "size", "history"}, o.sort)):
		return exit.BadArgsf("below a folder, only keys, size and history are counted: --sort must be one of them, and --by cannot be user")
	case topColumns[o.sort] == nil:
		names := slices.Sorted(maps.Keys(topColumns))
		return exit.BadArgsf("--sort must be one of %s, not %q", strings.Join(names, ", "), o.sort)
	case o.interval < time.Second || o.interval > time.Minute || o.interval%time.Second != 0:
		return exit.BadArgsf("--interval must be a whole number of seconds from 1s to 1m")
	case o.limit < 1 || o.limit > topRowsMax:
		return exit.BadArgsf("--limit must be from 1 to %d", topRowsMax)
	}
	return nil
}

// read returns the rows that the options select, in their order.
func (o topOptions) read(get apiclient.Getter) (top apiclient.Top, err error) {
	if o.below == "" {
		top, err = get.Top(int(o.interval/time.Second), topRowsMax)
	} else {
		top, err = get.TopBelow(o.below, topRowsMax)
	}
	rejected, _ := errors.AsType[*apiclient.Error](err)
	if isNotFound(err) || (o.below != "" && rejected != nil && rejected.Status == http.StatusBadRequest) {
		return top, &exit.Failure{
			Code: exit.Error, Err: errors.New(strings.TrimSpace("this member runs a version without top " + showName(o.below))),
			Hint: "Upgrade it, or select an upgraded member with --endpoints.",
		}
	}
	top.Clients = firstRows(o, "user", top.Clients, func(c apiclient.TopClient) topRow {
		return topRow{TopRates: c.TopRates, waiting: c.Waiting}
	})
	top.Prefixes = firstRows(o, "prefix", top.Prefixes, func(p apiclient.TopPrefix) topRow {
		return topRow{TopRates: p.TopRates, keys: p.Keys, size: p.Bytes, history: p.HistoryBytes}
	})
	return top, err
}

func isNotFound(err error) bool {
	var converted interface{ Code() codes.Code }
	return status.Code(err) == codes.NotFound || (errors.As(err, &converted) && converted.Code() == codes.NotFound)
}

func firstRows[T any](o topOptions, table string, rows []T, columns func(T) topRow) []T {
	if o.by != "" && o.by != table {
		return []T{}
	}
	value := topColumns[o.sort]
	slices.SortStableFunc(rows, func(a, b T) int { return cmp.Compare(value(columns(b)), value(columns(a))) })
	return rows[:min(len(rows), o.limit)]
}

// refresh redraws a terminal until ctx ends. After a failed request it shows the error, and tries again.
func (o topOptions) refresh(ctx context.Context, out *os.File, get apiclient.Getter, top apiclient.Top) error {
	const (
		enter = "\x1b[?1049h\x1b[?7l" // the alternate screen, without line wrapping
		leave = "\x1b[?7h\x1b[?1049l"
	)
	fmt.Fprint(out, enter)
	defer fmt.Fprint(out, leave)
	for err := error(nil); ctx.Err() == nil; top, err = o.read(get) {
		_, height, _ := term.GetSize(int(out.Fd()))
		var text bytes.Buffer
		if err != nil {
			fmt.Fprintf(&text, "Error: %s\nRetrying.\n", printer.Cell(err.Error()))
		} else {
			o.write(&text, fitted(top, cmp.Or(height, 24)))
		}
		screen := bufio.NewWriterSize(out, 64<<10)
		screen.WriteString("\x1b[H")
		for line := range strings.Lines(text.String()) {
			screen.WriteString("\x1b[K" + line)
		}
		screen.WriteString("\x1b[J")
		if err := screen.Flush(); err != nil {
			return &exit.Failure{Code: exit.IO, Err: fmt.Errorf("writing the output: %w", err)}
		}
		pause.For(ctx, topRefresh)
	}
	return nil
}

// fitted returns the rows that fit on a screen. The longer table loses rows first.
func fitted(top apiclient.Top, height int) apiclient.Top {
	const otherLines = 6 // the summary, two blank lines, two headers and the cursor
	for len(top.Clients)+len(top.Prefixes) > max(2, height-otherLines-len(top.Notes)) {
		if len(top.Clients) > len(top.Prefixes) {
			top.Clients = top.Clients[:len(top.Clients)-1]
		} else {
			top.Prefixes = top.Prefixes[:len(top.Prefixes)-1]
		}
	}
	return top
}

// writeBelow writes the next level below a folder.
func (o topOptions) writeBelow(p *printer.Printer, top apiclient.Top) {
	if len(top.Prefixes) == 0 {
		p.Linef("Nothing is stored below %s.", printer.Cell(o.below))
		return
	}
	var rows [][]string
	for _, u := range top.Prefixes {
		name := cmp.Or(keyspace.SubjectTitle(u.Name()), u.Name(), "(others)")
		rows = append(rows, []string{name, strconv.FormatInt(u.Keys, 10), showBytes(u.Bytes), showBytes(u.HistoryBytes)})
	}
	p.Columns([]string{"prefix", "keys", "size", "history"}, rows)
}

func (o topOptions) write(out io.Writer, top apiclient.Top) {
	fmt.Fprintf(out, "%s, past %d s (up to 1 s ago). The store holds %s",
		printer.Plural(top.Members, "member", "members"), top.Seconds, showBytes(top.Bytes))
	if top.BytesMax > 0 {
		fmt.Fprintf(out, " of %s", showBytes(top.BytesMax))
	}
	fmt.Fprintln(out, ".")
	for _, note := range top.Notes {
		fmt.Fprintln(out, printer.Cell(note))
	}
	p := printer.New(out)
	defer p.Flush()
	if o.by != "prefix" {
		p.Linef("")
		p.Columns(nil, clientRows(top))
	}
	if o.by != "user" {
		p.Linef("")
		p.Columns(nil, prefixRows(top))
	}
}

// clientRows returns the table of users. Its header is the first row, which keeps the units in lower case.
func clientRows(top apiclient.Top) [][]string {
	rows := [][]string{{"USER", "CALLS/s", "IN/s", "OUT/s", "WRITTEN/s", "ACTIVE", "WAITING", "WATCHERS", "LEASES"}}
	for _, c := range top.Clients {
		name := cmp.Or(showClient(c.ClientName), "(others)")
		if c.Address != "" {
			name += " (no user)"
		}
		if c.Suspended {
			name += " (suspended)"
		}
		rows = append(rows, []string{
			name, showRate(c.Calls), showBytes(c.Received), showBytes(c.Sent), showBytes(c.Written),
			fmt.Sprintf("%.2f", c.Active), fmt.Sprintf("%.2f", c.Waiting), fmt.Sprint(c.Watchers), fmt.Sprint(c.Leases),
		})
	}
	return rows
}

// prefixRows returns the table of prefixes, with its header as the first row.
func prefixRows(top apiclient.Top) [][]string {
	rows := [][]string{{"PREFIX", "CALLS/s", "IN/s", "OUT/s", "ACTIVE", "WATCHERS", "LEASES", "KEYS", "SIZE", "HISTORY", "SENDER"}}
	for _, p := range top.Prefixes {
		rows = append(rows, []string{
			showPrefix(p.Name()), showRate(p.Calls), showBytes(p.Received), showBytes(p.Sent), fmt.Sprintf("%.2f", p.Active),
			fmt.Sprint(p.Watchers), fmt.Sprint(p.Leases), fmt.Sprint(p.Keys), showBytes(p.Bytes), showBytes(p.HistoryBytes),
			cmp.Or(showClient(p.Sender), "-"),
		})
	}
	return rows
}

// showName returns a user or a prefix as text that cannot change a terminal or widen a table much.
func showName(name string) string {
	if name == "" {
		return ""
	}
	return printer.Shorten(printer.Cell(name), 40)
}

// showPrefix returns the name of a row: that of a queue or service, or else its prefix.
func showPrefix(prefix string) string {
	return cmp.Or(showName(cmp.Or(keyspace.SubjectTitle(prefix), prefix)), "(others)")
}

func showClient(c apiclient.ClientName) string { return showName(cmp.Or(c.User, c.Address)) }

func showBytes[N int64 | float64](n N) string { return humanize.IBytes(uint64(n)) }

func showRate(perSecond float64) string {
	if perSecond > 0 && perSecond < 10 {
		return strconv.FormatFloat(perSecond, 'f', 1, 64)
	}
	return strconv.FormatFloat(perSecond, 'f', 0, 64)
}
