package cli

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli/printer"
)

const (
	completeTimeout = time.Second
	completionsMax  = 200
)

// CompleteKey returns a ValidArgsFunction that lets shells complete the key at a position in the arguments.
func (a *App) CompleteKey(position int) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, begin string) ([]string, cobra.ShellCompDirective) {
		if len(args) != position {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		keys := a.keysWith(cmd, begin)
		if slices.ContainsFunc(keys, func(key string) bool { return strings.HasSuffix(key, "/") }) {
			return keys, cobra.ShellCompDirectiveNoFileComp | cobra.ShellCompDirectiveNoSpace
		}
		return keys, cobra.ShellCompDirectiveNoFileComp
	}
}

// keysWith returns the keys with a prefix, each cut after the first slash that follows the prefix. It returns none if
// the cluster does not respond soon, or requires a password prompt.
func (a *App) keysWith(cmd *cobra.Command, prefix string) (all []string) {
	cmd.SetIn(strings.NewReader(""))
	cfg, err := a.Config(cmd)
	if err != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), completeTimeout)
	defer cancel()
	cfg.DialTimeout, cfg.Context = completeTimeout, ctx
	s, err := a.Open(ctx, cfg, StartupWait(0))
	if err != nil {
		return nil
	}
	defer s.Close()

	from, end := prefix, clientv3.GetPrefixRangeEnd(prefix)
	if prefix == "" {
		from, end = "\x00", "\x00"
	}
	for len(all) < completionsMax {
		page, err := s.Get(ctx, from, clientv3.WithRange(end), clientv3.WithKeysOnly(), clientv3.WithSerializable(), clientv3.WithLimit(completionsMax))
		if err != nil {
			return all
		}
		for _, kv := range page.Kvs {
			if string(kv.Key) < from {
				continue // the key is in the directory that was added last
			}
			key := string(kv.Key)
			from = key + "\x00"
			if slash := bytes.IndexByte(kv.Key[len(prefix):], '/'); slash >= 0 {
				key = key[:len(prefix)+slash+1]
				from = clientv3.GetPrefixRangeEnd(key)
			}
			if printer.Escape(key) == key {
				all = append(all, key)
			}
		}
		if !page.More || (end != "\x00" && from >= end) {
			return all
		}
	}
	return all
}
