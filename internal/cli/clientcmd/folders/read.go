package folders

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/tty"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/connect/view"
	"github.com/kvorum/kvorum/internal/feature/release/plan"
	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/system/simhook"
)

// pageBytes is the target size of a range response.
const pageBytes = 4 << 20

// A reader reads a range of keys in pages, all at one revision.
type reader struct {
	a   *cli.App
	cmd *cobra.Command
	c   *clientv3.Client

	prefix, from, end string
	revision          int64 // 0 until the first response, unless the caller sets it
	count             int64 // number of keys in the range; set by pin
	keysOnly          bool
	silent            bool // show no progress, because another reader does
}

// readFolder returns a reader of the keys with a prefix. Revision 0 is the newest.
func readFolder(a *cli.App, cmd *cobra.Command, c *clientv3.Client, prefix string, revision int64) *reader {
	r := &reader{a: a, cmd: cmd, c: c, prefix: prefix, revision: revision}
	r.from, r.end = prefix, clientv3.GetPrefixRangeEnd(prefix)
	if prefix == "" {
		r.from, r.end = "\x00", "\x00" // every key
	}
	return r
}

// readNamed returns a reader of a folder if the name ends with a slash, and otherwise of one key.
func readNamed(a *cli.App, cmd *cobra.Command, c *clientv3.Client, name string) *reader {
	r := readFolder(a, cmd, c, name, 0)
	if !strings.HasSuffix(name, "/") {
		r.from, r.end = name, name+"\x00"
	}
	return r
}

func (r *reader) get(ctx context.Context, from string, revision int64, options ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	ctx, cancel := context.WithTimeout(metadata.AppendToOutgoingContext(ctx, extension.ExpiringHeader, "1"), r.a.CommandTimeout)
	defer cancel()
	if r.keysOnly {
		options = append(options, clientv3.WithKeysOnly())
	}
	page, err := r.c.Get(ctx, from, append(options, clientv3.WithRange(r.end), clientv3.WithRev(revision))...)
	if err == nil && r.revision == 0 {
		r.revision = page.Header.Revision
	}
	return page, err
}

// pin fixes the revision before any key is read.
func (r *reader) pin(ctx context.Context) error {
	page, err := r.get(ctx, r.from, r.revision, clientv3.WithCountOnly())
	if err == nil {
		r.count = page.Count
	}
	return err
}

// folder returns the keys, which are read as they are consumed.
func (r *reader) folder(ctx context.Context) plan.Folder {
	return plan.Folder{Prefix: r.prefix, Keys: func(yield func(plan.Key, error) bool) {
		var progress tty.Bar
		defer func() { progress.Finish() }()
		read := func(q *pb.RangeRequest) (*pb.RangeResponse, error) {
			page, err := r.get(ctx, string(q.Key), q.Revision, clientv3.WithLimit(simhook.Apply(simhook.FolderPage, q.Limit)))
			return (*pb.RangeResponse)(page), err
		}
		request, done := &pb.RangeRequest{Key: []byte(r.from), Limit: 1000, Revision: r.revision}, int64(0)
		for page, err := range kvstore.PinnedPages(request, read) {
			if err != nil {
				yield(plan.Key{}, err)
				return
			}
			if done == 0 && page.Count > 10_000 && !r.silent {
				progress = tty.NewBar(r.cmd, "Reading", page.Count, "keys")
			}
			size, expires := 1, extension.ExpiringOf(page)
			for i, kv := range page.Kvs {
				size += len(kv.Key) + len(kv.Value)
				k := plan.Key{Name: string(kv.Key), Value: kv.Value, Revision: kv.ModRevision, Lease: kv.Lease}
				if k.Expires = expires.Has(i); !yield(k, nil) {
					return
				}
			}
			if !page.More {
				return
			}
			simhook.FolderPage.Reach()
			done += int64(len(page.Kvs))
			progress.Set(done)
			request.Limit = min(max(int64(len(page.Kvs))*pageBytes/int64(size), 1), 10_000)
		}
	}}
}

// withNewest passes the folder at the newest revision to use, and does so again after a compaction.
func (r *reader) withNewest(ctx context.Context, use func(plan.Target) error) error {
	return view.Reread(func() error {
		r.revision = 0
		if err := r.pin(ctx); err != nil {
			return err
		}
		keysAt := func(revision int64) plan.Keys { return r.namesAt(ctx, revision) }
		return use(plan.Target{Folder: r.folder(ctx), Revision: r.revision, KeysAt: keysAt})
	})
}

// namesAt returns the keys at an earlier revision without their values, as plan.Target.KeysAt requires.
func (r *reader) namesAt(ctx context.Context, revision int64) plan.Keys {
	earlier := *r
	earlier.revision, earlier.keysOnly = revision, true
	return func(yield func(plan.Key, error) bool) {
		earlier.folder(ctx).Keys(func(k plan.Key, err error) bool {
			if errors.Is(err, rpctypes.ErrCompacted) {
				err = fmt.Errorf("%w: %w", plan.ErrCompacted, err)
			}
			return yield(k, err)
		})
	}
}
