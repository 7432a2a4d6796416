package dirs

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/connect/permission"
)

// show reads a file or directory, and prints it. Of a directory that the user may read only in part, it prints that part.
func show(a *cli.App, cmd *cobra.Command, args []string, recursive bool, output func(node) printer.Output) error {
	path := Absolute(args)
	need := rights.Read(rights.Prefix(below(path)))
	needs := []rights.Need{need}
	if path != "/" && !strings.HasSuffix(args[0], "/") { // it may be a file
		needs = append(needs, rights.Read(rights.Key(path)))
	}
	return connect(a, cmd, func(ctx context.Context, s *cli.Session) error {
		r := reader{session: s, recursive: recursive}
		found, err := r.whole(ctx, path)
		if isRefusal(err, unauthorized) {
			nodes, listErr := r.visible(ctx, path)
			mayReadPart := listErr == nil && (len(nodes) > 0 || r.hasGrantBelow(ctx, path))
			if !mayReadPart {
				return err
			}
			cli.NotePartialList(cmd, "paths")
			found = response{Action: "get", Node: node{Key: path, Dir: true, Nodes: nodes}}
			found.raw, err = json.Marshal(found)
		}
		if err != nil {
			return err
		}
		out := output(found.Node)
		out.JSON = found.raw
		return a.Print(cmd, out)
	}, needs...)
}

// A reader reads files and directories.
type reader struct {
	session   *cli.Session
	recursive bool
}

func (r reader) get(ctx context.Context, path string, recursive bool) (response, error) {
	query := url.Values{"sorted": {"true"}, "quorum": {"true"}}
	if recursive {
		query.Set("recursive", "true")
	}
	return send(ctx, r.session, http.MethodGet, path, query, nil)
}

// whole reads a file, or all of a directory. The server checks the path as it was sent, so a permission for the prefix
// /a/ needs a request for /a/, and one for the file /a needs a request for /a.
func (r reader) whole(ctx context.Context, path string) (response, error) {
	found, err := r.get(ctx, path, r.recursive)
	if isRefusal(err, unauthorized) && path != below(path) {
		return r.get(ctx, below(path), r.recursive)
	}
	return found, err
}

// visible returns the files in a directory that the user may read, and the subdirectories that contain any. The v2 API
// lists all of a directory or nothing, so their names come from /api/v1/ls.
func (r reader) visible(ctx context.Context, directory string) (nodes []node, err error) {
	entries, err := r.entries(ctx, below(directory))
	if err != nil {
		return nil, err
	}
	for _, e := range entries {
		if e.Key == nil {
			continue // the name is not UTF-8
		}
		name := strings.TrimSuffix(strings.TrimPrefix(*e.Key, below(directory)), "/")
		if name == "" || name == "." || name == ".." || strings.HasPrefix(name, "_") {
			continue // the v2 API does not list these
		}
		n := node{Key: below(directory) + name, Dir: e.Folder}
		if !e.Folder || r.recursive {
			found, err := r.get(ctx, *e.Key, e.Folder)
			switch {
			case err == nil:
				n = found.Node
			case isRefusal(err, unauthorized) && e.Folder:
				if n.Nodes, err = r.visible(ctx, n.Key); err != nil {
					return nil, err
				}
			case errors.As(err, new(*Refusal)): // for example, it was deleted meanwhile
				continue
			default:
				return nil, err
			}
		}
		nodes = append(nodes, n)
	}
	slices.SortStableFunc(nodes, func(a, b node) int { return strings.Compare(a.Key, b.Key) })
	return nodes, nil
}

// hasGrantBelow reports whether the user may read some keys in a directory, whether or not they exist.
func (r reader) hasGrantBelow(ctx context.Context, directory string) bool {
	ctx, cancel := context.WithTimeout(ctx, r.session.Timeout)
	defer cancel()
	held, err := rights.HeldBy(ctx, pb.NewAuthClient(r.session.Store.Conn), r.session.User(ctx))
	isBelow := func(p permission.Permission) bool { return strings.HasPrefix(p.Keys.From, below(directory)) }
	return err == nil && slices.ContainsFunc(held.Read, isBelow)
}

// entries returns what the user may read directly below a prefix.
func (r reader) entries(ctx context.Context, prefix string) (all []apiclient.Entry, err error) {
	query := url.Values{"prefix": {prefix}}
	for {
		var page apiclient.KeyPage
		if _, err := r.session.Getter(ctx)("ls", query, &page); err != nil {
			return nil, err
		}
		all = append(all, page.Entries...)
		if len(all) >= page.Total || len(page.Entries) == 0 {
			return all, nil
		}
		query.Set("offset", strconv.Itoa(len(all)))
		query.Set("revision", strconv.FormatInt(page.Revision, 10))
	}
}
