package ctl

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/ctl/internal/app"
)

const (
	completeTimeout = time.Second
	completionsMax  = 200
)

// keyArguments are the commands that take a key, with its position.
var keyArguments = map[string]int{
	"put": 0, "get": 0, "del": 0, "watch": 0, "role grant-permission": 2, "role revoke-permission": 1,
	"ls": 0, "tree": 0, "mk": 0, "rm": 0, "history": 0, "diff": 0, "restore-prefix": 0, "events": 0,
}

// completeKeys lets shells complete the keys in arguments.
func completeKeys(a *app.App, root *cobra.Command) {
	for name, position := range keyArguments {
		cmd, rest, err := root.Find(strings.Fields(name))
		if err != nil || len(rest) > 0 || cmd == root {
			continue // not a command of this program
		}
		cmd.ValidArgsFunction = func(cmd *cobra.Command, args []string, begin string) ([]string, cobra.ShellCompDirective) {
			if len(args) != position {
				return nil, cobra.ShellCompDirectiveNoFileComp
			}
			keys := keysWith(a, cmd, begin)
			if slices.ContainsFunc(keys, func(key string) bool { return strings.HasSuffix(key, "/") }) {
				return keys, cobra.ShellCompDirectiveNoFileComp | cobra.ShellCompDirectiveNoSpace
			}
			return keys, cobra.ShellCompDirectiveNoFileComp
		}
	}
}

// keysWith returns the keys that begin with a prefix, each up to the next slash behind it. There are none if the cluster
// does not answer soon, or requires a password that would have to be typed.
func keysWith(a *app.App, cmd *cobra.Command, prefix string) (all []string) {
	cmd.SetIn(strings.NewReader(""))
	cfg, err := a.Config(cmd)
	if err != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), completeTimeout)
	defer cancel()
	cfg.DialTimeout, cfg.Context = completeTimeout, ctx
	c, err := clientv3.New(cfg)
	if err != nil {
		return nil
	}
	defer c.Close()

	from, end := prefix, clientv3.GetPrefixRangeEnd(prefix)
	if prefix == "" {
		from, end = "\x00", "\x00"
	}
	for len(all) < completionsMax {
		page, err := c.Get(ctx, from, clientv3.WithRange(end), clientv3.WithKeysOnly(), clientv3.WithSerializable(), clientv3.WithLimit(completionsMax))
		if err != nil {
			return all
		}
		for _, kv := range page.Kvs {
			if string(kv.Key) < from {
				continue // in the directory that was added last
			}
			key := string(kv.Key)
			from = key + "\x00"
			if slash := bytes.IndexByte(kv.Key[len(prefix):], '/'); slash >= 0 {
				key = key[:len(prefix)+slash+1]
				from = clientv3.GetPrefixRangeEnd(key)
			}
			if isPlain(key) {
				all = append(all, key)
			}
		}
		if !page.More || end != "\x00" && from >= end {
			return all
		}
	}
	return all
}

// isPlain reports whether a shell can show a key.
func isPlain(key string) bool {
	return utf8.ValidString(key) && !strings.ContainsFunc(key, unicode.IsControl)
}
