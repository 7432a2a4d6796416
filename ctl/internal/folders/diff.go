package folders

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"net/url"

	"github.com/aymanbagabas/go-udiff"
	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/ctl/internal/app"
	"github.com/kvorum/kvorum/ctl/internal/cli"
	"github.com/kvorum/kvorum/ctl/internal/exit"
	"github.com/kvorum/kvorum/ctl/internal/history"
	"github.com/kvorum/kvorum/ctl/internal/printer"
	"github.com/kvorum/kvorum/internal/folder"
)

// difference is a key that differs between two revisions. A side is nil if the key did not
// exist.
type difference struct {
	Key       *string             `json:"key,omitempty"`
	KeyBase64 []byte              `json:"key_base64,omitempty"`
	From      *history.KeyVersion `json:"from"`
	To        *history.KeyVersion `json:"to"`
}

func (d *difference) key() string {
	if d.Key != nil {
		return *d.Key
	}
	return string(d.KeyBase64)
}

// differences calls each for every key with a prefix that differs between two revisions; to is
// the newest if it is 0. It returns the later revision.
func differences(get app.APIGetter, prefix string, from, to int64, each func(difference) error) (last int64, err error) {
	query := url.Values{"prefix": {prefix}, "from": {fmt.Sprint(from)}, "full": {"true"}}
	for {
		if to > 0 {
			query.Set("to", fmt.Sprint(to))
		}
		var page struct {
			To         int64
			Next       *string
			NextBase64 []byte `json:"next_base64"`
			Changes    []difference
		}
		if _, err := get("diff", query, &page); err != nil {
			return 0, err
		}
		to = page.To // the next pages are of the same revision
		for _, d := range page.Changes {
			if err := each(d); err != nil {
				return 0, err
			}
		}
		if page.Next == nil && page.NextBase64 == nil {
			return to, nil
		}
		query.Set("after", string(page.NextBase64))
		if page.Next != nil {
			query.Set("after", *page.Next)
		}
	}
}

// diff writes how the value of a key changes, in the format of diff -u.
func diff(p *printer.Printer, key string, from, to *history.KeyVersion) {
	key = folder.PrintableLine(key)
	label := func(v *history.KeyVersion) string {
		if v == nil {
			return key + " (does not exist)"
		}
		made := fmt.Sprintf("%s revision %d", key, v.Revision)
		if !v.Time.IsZero() {
			made += ", " + printer.ShowTime(v.Time)
		}
		if v.User != "" {
			made += ", " + v.User
		}
		return made
	}
	p.WriteString(folder.Printable(udiff.Unified(label(from), label(to), from.Shown(), to.Shown())))
}

// differsFromEmpty reports whether the history reaches back to the empty store.
func differsFromEmpty(get app.APIGetter) bool {
	_, err := get("diff", url.Values{"from": {"1"}, "to": {"1"}}, new(struct{}))
	return err == nil
}

func DiffCommand(a *app.App) *cobra.Command {
	var from, to history.RevisionFlag
	var keysOnly bool
	cmd := &cobra.Command{
		Use:     "diff [prefix]",
		Short:   "Compare the keys with a prefix at two revisions or times",
		GroupID: cli.GroupKV,
		Long: `Print which keys with a prefix differ between two revisions or times, and how, in the
format of diff -u. With -w json, each key is one line.`,
		Example: `
{{program}} diff /config/ --from "10 minutes ago"
{{program}} diff /config/ --from 1200 --to 1250
{{program}} diff --from 2026-12-22 --keys-only`,
		Args: app.AtMost(1),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if from.Text == "" {
				return exit.BadArgsf("--from is missing: a revision, or a time such as %s", history.MomentHelp)
			}
			prefix := ""
			if len(args) > 0 {
				prefix = args[0]
			}
			p := &printer.Printer{Writer: bufio.NewWriter(cmd.OutOrStdout())}
			defer p.Finish(&err)
			return a.CallAPI(cmd, func(_ context.Context, _ *clientv3.Client, get app.APIGetter) error {
				first, err := from.Resolve(get)
				if status.Code(err) == codes.OutOfRange && differsFromEmpty(get) {
					first, err = 1, nil // the store is younger: it was empty then
				}
				if err != nil {
					return err
				}
				last, err := to.Resolve(get)
				if err != nil {
					return err
				}
				_, err = differences(get, prefix, first, last, func(d difference) error {
					switch {
					case a.WriteOut == printer.FormatJSON:
						return json.NewEncoder(p).Encode(d)
					case keysOnly:
						p.Linef("%s", p.Bytes([]byte(d.key())))
					default:
						diff(p, d.key(), d.From, d.To)
					}
					return nil
				})
				return err
			})
		},
	}
	from.Register(cmd.Flags(), "from", "state to compare with")
	to.Register(cmd.Flags(), "to", "later state, default now")
	cmd.Flags().BoolVar(&keysOnly, "keys-only", false, "print only the keys")
	return cmd
}
