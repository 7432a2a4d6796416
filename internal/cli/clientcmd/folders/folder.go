// Package folders implements the commands that work on all keys below a prefix: export, apply, cp, mv, diff, release
// and restore-prefix.
package folders

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"strings"

	"github.com/aymanbagabas/go-udiff"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/feature/release/folder"
	"github.com/kvorum/kvorum/internal/feature/release/plan"
)

// FolderPrefix returns the prefix of the keys in a folder.
func FolderPrefix(path string) string {
	if path == "" || strings.HasSuffix(path, "/") {
		return path
	}
	return path + "/"
}

// showChange writes a change in the format of diff -u. The key is shown without a prefix.
func showChange(p *printer.Printer, c plan.Change, prefix string, h hider) {
	name := c.Key[len(prefix):]
	showValues(p, name, name, orNil(c.Before, c.Revision != 0), orNil(c.Value, !c.Delete), h)
}

// orNil returns a value that is nil if and only if its key does not exist.
func orNil(value []byte, exists bool) []byte {
	switch {
	case !exists:
		return nil
	case value == nil:
		return []byte{}
	}
	return value
}

// showValues writes how two values differ, in the format of diff -u. nil means that the key does not exist. If the
// values are hidden, only the two header lines are written.
func showValues(p *printer.Printer, fromKey, toKey string, from, to []byte, h hider) {
	label := func(key string, value []byte) string {
		if value == nil {
			key += " (does not exist)"
		}
		return folder.PrintableLine(key)
	}
	fromKey, toKey = label(fromKey, from), label(toKey, to)
	if !h.values(func() { showDiff(p, fromKey, toKey, from, to) }) {
		p.Linef("--- %s\n+++ %s", fromKey, toKey)
	}
}

func showDiff(p *printer.Printer, fromKey, toKey string, from, to []byte) {
	text := func(value []byte) string {
		if (len(value) > 0 && p.Bytes(value) != string(value)) || strings.ContainsRune(string(value), 0) {
			return fmt.Sprintf("(binary, %d bytes)", len(value))
		}
		return string(value)
	}
	before, after := text(from), text(to)
	// Most values end without a line break, which is worth a line only if that changes.
	if from == nil || to == nil || strings.HasSuffix(before, "\n") == strings.HasSuffix(after, "\n") {
		before, after = finishLine(before), finishLine(after)
	}
	if difference := udiff.Unified(fromKey, toKey, before, after); difference != "" {
		p.WriteString(folder.Printable(difference))
		return
	}
	switch p.Linef("--- %s\n+++ %s", fromKey, toKey); {
	case len(from)+len(to) == 0:
		p.Linef("(empty value)")
	case string(from) == string(to): // only the lease changes
		p.Linef("(same value)")
	default:
		p.Linef("(%d bytes change to %d other bytes)", len(from), len(to))
	}
}

func finishLine(text string) string {
	if text == "" || strings.HasSuffix(text, "\n") {
		return text
	}
	return text + "\n"
}

// resolveLease returns a lease if it still exists, and otherwise a new one with a TTL.
func resolveLease(ctx context.Context, a *cli.App, c *clientv3.Client, id, ttl int64) (int64, error) {
	ctx, cancel := context.WithTimeout(ctx, a.CommandTimeout)
	defer cancel()
	r, err := c.TimeToLive(ctx, clientv3.LeaseID(id))
	if err != nil && !errors.Is(err, rpctypes.ErrLeaseNotFound) {
		return 0, err
	}
	if err == nil && r.TTL > 0 {
		return id, nil
	}
	granted, err := c.Grant(ctx, ttl)
	if err != nil {
		return 0, err
	}
	return int64(granted.ID), nil
}

// The size of a document, and the number of exported keys, from which heap.compact pays off.
const (
	largeInput  = 8 << 20
	largeExport = 200_000
)

// heap tunes the garbage collector. By default the heap grows to twice the size of a large folder.
type heap struct{ oldPercent int }

// compact makes the garbage collector run more often until restore is called, unless the user has configured it.
func (h *heap) compact() {
	if os.Getenv("GOGC") == "" && h.oldPercent == 0 {
		h.oldPercent = debug.SetGCPercent(20)
	}
}

func (h *heap) restore() {
	if h.oldPercent != 0 {
		debug.SetGCPercent(h.oldPercent)
	}
}
