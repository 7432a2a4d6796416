package diagnose

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/connect/apiclient"
)

// slowest adds output formats to the response to GET slow.
type slowest apiclient.SlowWrites

// slowestShown is how many writes are printed, except as JSON.
const slowestShown = 10

func slowWrites(a *cli.App, cmd *cobra.Command, cfg clientv3.Config) error {
	return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
		var slow slowest
		raw, err := s.Request(ctx, apiclient.Request{Path: "slow"}, &slow)
		if err != nil {
			return err
		}
		slices.SortStableFunc(slow.Writes, func(a, b apiclient.SlowWrite) int { return cmp.Compare(b.Took, a.Took) })
		slow.Writes = slow.Writes[:min(len(slow.Writes), slowestShown)]
		return a.Print(cmd, printer.Output{JSON: raw, Simple: slow.simple, Table: slow.table})
	}, cli.To(cfg))
}

func (s slowest) simple(p *printer.Printer) {
	if len(s.Writes) == 0 {
		p.Linef("There were no writes in the last hour, or the members have just started.")
	}
	for _, w := range s.Writes {
		p.Row("%s  %s  %s  %s", printer.ShowTime(w.Time.Time), w.Member, w.Request, w.Reason)
		if w.User != "" {
			p.Linef("    user: %s", printer.Cell(w.User))
		}
		if len(w.During) > 0 {
			p.Linef("    meanwhile: %s", strings.Join(w.During, "; "))
		}
	}
	if len(s.Missing) > 0 {
		p.Linef("No response from %s.", strings.Join(s.Missing, ", "))
	}
}

func (s slowest) table() (header []string, rows [][]string) {
	for _, w := range s.Writes {
		request := w.Request
		if w.User != "" {
			request += " by " + printer.Cell(w.User)
		}
		rows = append(rows, []string{printer.ShowTime(w.Time.Time), w.Member, request, w.Reason, strings.Join(w.During, "; ")})
	}
	return []string{"time", "member", "request", "where the time went", "meanwhile"}, rows
}
