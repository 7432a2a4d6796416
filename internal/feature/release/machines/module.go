package machines

import (
	"context"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/connect/permission"
	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/feature/services"
)

// Module is a route.Module that serves the list.
type Module struct{ Host route.Host }

// Run returns at once: there is no background work.
func (Module) Run(context.Context) {}

// Routes returns the route of the list.
func (m Module) Routes() []route.Route {
	return []route.Route{{
		Pattern: "GET /api/v1/machines", Name: "listMachines", Tag: "services",
		Summary:    "List the machines that run sync with --report",
		Parameters: []route.Parameter{route.Text("prefix", "Only machines that follow a key with this prefix.")},
		Serve: func(r *route.Request) (any, error) {
			return m.client(r.Store).List(r.Context(), r.Params.Get("prefix"))
		},
		Needs: func(r *route.Request) []permission.Grant {
			folder := AsFolder(r.Params.Get("prefix"))
			if folder == "" {
				return nil // the only grant that could be named covers all teams
			}
			return []permission.Grant{{Permission: permission.Read, Subject: Subject(folder)}}
		},
		Returns: Listing{},
	}}
}

// Drain is a services.DrainFunc for reports.
func (m Module) Drain(ctx context.Context, store kvstore.Store, d services.Drain) (services.Result, error) {
	return m.client(store).Drain(ctx, d)
}

func (m Module) client(store kvstore.Store) Client {
	return Client{Store: store, Timeout: 7 * time.Second, Folders: m.folders}
}

// folders returns the folders that have private copies, or none if the host may not read them. It reads one key of each.
func (m Module) folders(ctx context.Context) (all []string, err error) {
	for rest := treeScope(""); ; {
		r, err := m.Host.Store.KV.Range(ctx, &pb.RangeRequest{
			Key: []byte(rest.key), RangeEnd: []byte(rest.end), Limit: 1, KeysOnly: true, Serializable: true,
		})
		if kvstore.Denied(err) {
			return nil, nil
		}
		if err != nil || len(r.Kvs) == 0 {
			return all, err
		}
		key := string(r.Kvs[0].Key)
		rest.key = key + "\x00"
		if folder := strings.TrimPrefix(rootOf(key), Root); folderScope(folder).contains(key) {
			all, rest.key = append(all, folder), folderScope(folder).end
		}
	}
}
