// Package folders implements the commands that work on all keys below a prefix: export, apply, cp, mv, diff and
// restore-prefix.
package folders

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/aymanbagabas/go-udiff"
	"github.com/spf13/cobra"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/ctl/internal/app"
	"github.com/kvorum/kvorum/ctl/internal/exit"
	"github.com/kvorum/kvorum/ctl/internal/printer"
	"github.com/kvorum/kvorum/ctl/internal/tty"
	"github.com/kvorum/kvorum/internal/folder"
)

// FolderPrefix returns the prefix of the keys in a folder.
func FolderPrefix(path string) string {
	if path == "" || strings.HasSuffix(path, "/") {
		return path
	}
	return path + "/"
}

// pageBytes is about how much a request reads.
const pageBytes = 4 << 20

// readKeys calls each for the keys with a prefix, in order, as of one revision, which it returns;
// 0 means the newest. It reads them in pages, and the context limits none but the whole.
func readKeys(ctx context.Context, a *app.App, c *clientv3.Client, prefix string, revision int64, each func(kv *mvccpb.KeyValue, total int64) error, opts ...clientv3.OpOption) (int64, error) {
	from, end := prefix, clientv3.GetPrefixRangeEnd(prefix)
	if prefix == "" {
		from, end = "\x00", "\x00" // every key
	}
	total := int64(0)
	for limit := int64(1000); ; {
		page, cancel := context.WithTimeout(ctx, a.CommandTimeout)
		r, err := c.Get(page, from, append([]clientv3.OpOption{clientv3.WithRange(end), clientv3.WithRev(revision), clientv3.WithLimit(limit)}, opts...)...)
		cancel()
		if err != nil {
			return 0, err
		}
		if revision == 0 {
			revision = r.Header.Revision
		}
		total = max(total, r.Count)
		size := 1
		for _, kv := range r.Kvs {
			size += len(kv.Key) + len(kv.Value)
			if err := each(kv, total); err != nil {
				return 0, err
			}
		}
		if !r.More {
			return revision, nil
		}
		from = string(r.Kvs[len(r.Kvs)-1].Key) + "\x00"
		limit = min(max(int64(len(r.Kvs))*pageBytes/int64(size), 1), 10_000)
	}
}

// readFolder returns the keys of a folder, and the modification revision of each.
func readFolder(ctx context.Context, a *app.App, cmd *cobra.Command, c *clientv3.Client, prefix string, revision int64) (folder.Folder, map[string]int64, error) {
	f, revisions, ttls := folder.Folder{Prefix: prefix, Keys: map[string]folder.Entry{}}, map[string]int64{}, map[int64]int64{}
	var reading tty.Bar
	defer func() { reading.Finish() }()
	at, err := readKeys(ctx, a, c, prefix, revision, func(kv *mvccpb.KeyValue, total int64) error {
		if reading.Shown == nil && total > 10_000 {
			reading = tty.NewBar(cmd, "Reading", total, "keys")
		}
		name, e := strings.TrimPrefix(string(kv.Key), prefix), folder.Entry{Value: kv.Value, Lease: kv.Lease}
		if kv.Lease != 0 {
			if _, known := ttls[kv.Lease]; !known {
				ask, cancel := context.WithTimeout(ctx, a.CommandTimeout)
				defer cancel()
				r, err := c.TimeToLive(ask, clientv3.LeaseID(kv.Lease))
				if err != nil {
					return err
				}
				ttls[kv.Lease] = r.GrantedTTL
			}
			e.TTL = ttls[kv.Lease]
		}
		f.Keys[name], revisions[name] = e, kv.ModRevision
		reading.Set(int64(len(f.Keys)))
		return nil
	})
	f.Revision = at
	return f, revisions, err
}

// showChange writes how the value of a key changes, in the format of diff -u. nil means that the
// key does not exist. With hide, only the two header lines are written.
func showChange(p *printer.Printer, key string, from, to []byte, hide bool) {
	key = folder.PrintableLine(key)
	label := func(value []byte) string {
		if value == nil {
			return key + " (does not exist)"
		}
		return key
	}
	if hide {
		p.Linef("--- %s\n+++ %s", label(from), label(to))
		return
	}
	text := func(value []byte) string {
		if len(value) > 0 && p.Bytes(value) != string(value) || strings.ContainsRune(string(value), 0) {
			return fmt.Sprintf("(binary, %d bytes)", len(value))
		}
		return string(value)
	}
	before, after := text(from), text(to)
	// Most values end without a line break, which is worth a line only if that changes.
	if from == nil || to == nil || strings.HasSuffix(before, "\n") == strings.HasSuffix(after, "\n") {
		before, after = finishLine(before), finishLine(after)
	}
	if difference := udiff.Unified(label(from), label(to), before, after); difference != "" {
		p.WriteString(folder.Printable(difference))
		return
	}
	p.Linef("--- %s\n+++ %s\n(%d bytes change to %d other bytes)", label(from), label(to), len(from), len(to))
}

func finishLine(text string) string {
	if text == "" || strings.HasSuffix(text, "\n") {
		return text
	}
	return text + "\n"
}

// agree asks a question on a terminal, and returns an error unless the answer is yes. Where there is no terminal, it is
// yes: a script has no other way to give it.
func agree(cmd *cobra.Command, question string) error {
	in := tty.TerminalInput(cmd)
	if in == nil {
		return nil
	}
	fmt.Fprintf(cmd.ErrOrStderr(), "%s [y/N] ", question)
	line, err := tty.UntilInterrupted(cmd, func() (string, error) { return bufio.NewReader(in).ReadString('\n') })
	if err != nil && !errors.Is(err, io.EOF) {
		return tty.Unread("the answer", err)
	}
	line = strings.ToLower(strings.TrimSpace(line))
	if line != "y" && line != "yes" {
		return &exit.Failure{Code: exit.Error, Err: errors.New("nothing was changed")}
	}
	return nil
}

// grantLeases returns, for the lease of each entry, one of the cluster: the same if it exists,
// or a new one with the same time to live.
func grantLeases(ctx context.Context, a *app.App, c *clientv3.Client, entries []folder.Entry) (map[int64]clientv3.LeaseID, error) {
	leases := map[int64]clientv3.LeaseID{0: clientv3.NoLease}
	for _, e := range entries {
		if _, known := leases[e.Lease]; known {
			continue
		}
		ask, cancel := context.WithTimeout(ctx, a.CommandTimeout)
		defer cancel()
		r, err := c.TimeToLive(ask, clientv3.LeaseID(e.Lease))
		if err != nil && !errors.Is(err, rpctypes.ErrLeaseNotFound) {
			return nil, err
		}
		if err == nil && r.TTL > 0 {
			leases[e.Lease] = r.ID
			continue
		}
		granted, err := c.Grant(ask, max(e.TTL, 1))
		if err != nil {
			return nil, err
		}
		leases[e.Lease] = granted.ID
	}
	return leases, nil
}
