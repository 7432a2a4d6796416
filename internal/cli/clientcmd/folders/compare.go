package folders

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"unicode/utf8"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/feature/release/folder"
	"github.com/kvorum/kvorum/internal/feature/release/plan"
)

// compareFolders prints how two folders differ. Unless revisions are given, both are read at the same one.
func compareFolders(
	ctx context.Context, a *cli.App, cmd *cobra.Command, c *clientv3.Client, p *printer.Printer,
	prefixes []string, revisions [2]int64, keysOnly bool,
) (differ bool, err error) {
	left, right := readFolder(a, cmd, c, prefixes[0], revisions[0]), readFolder(a, cmd, c, prefixes[1], revisions[1])
	if err := right.pin(ctx); err != nil {
		return false, err
	}
	if revisions == [2]int64{} {
		left.revision = right.revision
	}
	left.silent, right.silent = true, true // the output is the progress
	empty := true
	err = plan.Join(left.folder(ctx), right.folder(ctx), func(name string, l, r plan.Key) {
		empty = false
		if l.Exists() && r.Exists() && bytes.Equal(l.Value, r.Value) {
			return
		}
		differ = true
		switch {
		case a.WriteOut == printer.FormatJSON:
			d := apiclient.Difference{From: versionOf(l), To: versionOf(r)}
			d.Key, d.KeyBase64 = textOrBytes([]byte(name))
			_ = json.NewEncoder(p).Encode(d) // Finish reports a failed write
		case keysOnly:
			p.Linef("%s", folder.PrintableLine(p.Bytes([]byte(name))))
		default:
			showValues(p, left.prefix+name, right.prefix+name,
				orNil(l.Value, l.Exists()), orNil(r.Value, r.Exists()), hider{})
		}
	})
	if err == nil && empty { // most likely misspelled
		err = fmt.Errorf("there are no keys below %q or %q", left.prefix, right.prefix)
		return false, &exit.Failure{Code: exit.NotFound, Err: err}
	}
	return differ, err
}

func versionOf(k plan.Key) *apiclient.Version {
	if !k.Exists() {
		return nil
	}
	v := &apiclient.Version{Revision: k.Revision, Lease: printer.HexID(uint64(k.Lease)), Size: len(k.Value)}
	v.Value, v.ValueBase64 = textOrBytes(k.Value)
	return v
}

func textOrBytes(b []byte) (*string, []byte) {
	if text := string(b); utf8.ValidString(text) {
		return &text, nil
	}
	return nil, b
}
