// Package keys serves the routes for plain keys at members and proxies: reads and writes of one key, and the
// long poll for a folder.
package keys

import (
	"context"
	"net/http"
	"slices"
	"strconv"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/connect/permission"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/release/poll"
	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/feature/route/longpoll"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
)

// Module is a route.Module.
type Module struct {
	polls         *longpoll.Polls[[]byte]
	machines      *poll.Polls
	predictions   *predictions
	valueBytesMax int64
	namespace     string
}

// New returns the module of a host.
func New(host route.Host) Module {
	return Module{
		longpoll.NewPolls(host, folderBytesMax, encodeFolder), poll.NewPolls(host, folderBytesMax), new(predictions),
		int64(host.RequestBytesMax), host.Namespace,
	}
}

// Run returns at once: there is no background work.
func (Module) Run(context.Context) {}

// Routes implements route.Module.
func (m Module) Routes() []route.Route {
	// The key is not part of the path, where clients and servers would change "//", "." and "..".
	key := []route.Parameter{route.Text("key", "The key. Write any byte as %XX.").Required()}
	writeHeaders := slices.Concat(route.IdempotencyHeaders, txn.Conditions)
	version := route.Text("ETag", "Identifies this version of the key.")
	const unmet = "A condition is false."
	return route.Tagged("keys", []route.Route{
		{
			Pattern: "GET /api/v1/kv", Name: "getKey", Summary: "Read the value of a key",
			Parameters: key, RequestHeaders: txn.Conditions,
			Serve: withKey(get), Needs: needs(permission.Read), Returns: []byte{},
			Headers:  []route.Parameter{route.Integer(route.RevisionHeader, "Revision of the last change of the key."), version},
			Statuses: map[int]string{200: "The value.", 304: "If-None-Match has the ETag.", 404: "There is no such key.", 412: unmet},
		},
		{
			Pattern: "PUT /api/v1/kv", Name: "putKey", Summary: "Write the body as the value of a key",
			Parameters:     append(key, route.Duration("ttl", "Time after which the key is deleted, unless it is written again.")),
			RequestHeaders: writeHeaders, Body: route.RawBody(m.valueBytesMax),
			Serve: withKey(m.put), Needs: needs(permission.Write), Returns: apiclient.Written{},
			Headers:  []route.Parameter{version, route.IdempotencyResult, route.IdempotencyScope},
			Statuses: map[int]string{412: unmet, 413: "The request is too large.", 429: "A quota is reached."},
		},
		{
			Pattern: "DELETE /api/v1/kv", Name: "deleteKey", Summary: "Delete a key, if it exists",
			Parameters: key, RequestHeaders: writeHeaders,
			Serve: withKey(remove), Needs: needs(permission.Write), Returns: apiclient.Deletion{},
			Headers:  []route.Parameter{route.IdempotencyResult, route.IdempotencyScope},
			Statuses: map[int]string{412: unmet},
		},
		{
			Pattern: "GET /api/v1/folder", Name: "getFolder", Summary: "Read a folder, or wait until it changes",
			Parameters: []route.Parameter{
				route.Text("prefix", "Key prefix.").Required(), route.Since, route.Wait,
				route.Boolean("had_keys", "The folder had keys at the revision since. It helps to tell a lost store from a deletion."),
			},
			Serve: m.pollFolder, Needs: folderNeeds, Returns: apiclient.Folder{},
			Headers: []route.Parameter{route.PollRevision},
			Statuses: map[int]string{
				409: "The folder is empty because the store was replaced. Keep the last keys.",
				413: "The folder is larger than 16 MiB.", 429: "The limit polled-ranges is reached.",
			},
		},
		m.machineRoute(),
	})
}

func needs(access string) func(*route.Request) []permission.Grant {
	return func(r *route.Request) []permission.Grant {
		needed := access
		if needed == permission.Write && (txn.IsConditional(r.Header) || r.Params.Has("ttl")) {
			needed = permission.ReadWrite
		}
		return []permission.Grant{{Permission: needed, Subject: permission.KeySubject(r.Params.Get("key"))}}
	}
}

// withKey returns a handler that passes the required parameter key to serve.
func withKey(serve func(r *route.Request, key []byte) (any, error)) func(*route.Request) (any, error) {
	return func(r *route.Request) (any, error) {
		key := r.Params.Get("key")
		if key == "" {
			return nil, kvstore.Invalid("key", "is required, for example /config/colour")
		}
		return serve(r, []byte(key))
	}
}

func get(r *route.Request, key []byte) (any, error) {
	found, err := r.Store.KV.Range(r.Context(), &pb.RangeRequest{Key: key})
	if err != nil {
		return nil, err
	}
	if len(found.Kvs) == 0 {
		return nil, kvstore.Errorf(http.StatusNotFound, "there is no key %.200q", key)
	}
	pair, h := found.Kvs[0], r.Writer.Header()
	h.Set(route.RevisionHeader, strconv.FormatInt(pair.ModRevision, 10))
	h.Set("ETag", txn.ETag(pair.ModRevision))
	switch txn.FailedCondition(r.Header, pair.ModRevision) {
	case route.IfMatch:
		return nil, txn.ConditionError(route.IfMatch, pair.ModRevision)
	case route.IfNoneMatch:
		return route.Response{Status: http.StatusNotModified}, nil
	}
	h.Set("Content-Length", strconv.Itoa(len(pair.Value)))
	return route.Response{Body: pair.Value}, nil
}

func (m Module) put(r *route.Request, key []byte) (any, error) {
	lifetime, err := r.Duration("ttl", 0, time.Second, TTLMax)
	if err != nil {
		return nil, err
	}
	value, err := r.ReadBody()
	if err != nil {
		return nil, err
	}
	var written interface{ GetHeader() *pb.ResponseHeader }
	switch {
	case lifetime > 0:
		w := TTLWrite{
			Store: r.Store, Put: &pb.PutRequest{Key: key, Value: value}, Seconds: txn.Seconds(lifetime), Repeated: r.Repeated,
			Commit: func(op txn.Op) (*pb.TxnResponse, error) { return writeIf(r, key, op) },
		}
		if id := r.Header.Get(requestid.Header); id != "" {
			w.ID = m.namespace + "\x00" + id // all namespaces share the IDs of leases
		}
		written, err = w.Do(r.Context())
	case txn.IsConditional(r.Header):
		written, err = writeIf(r, key, txn.Put(string(key), value, 0))
	default:
		written, err = r.Once().Put(r.Context(), &pb.PutRequest{Key: key, Value: value})
	}
	if err != nil {
		return nil, err
	}
	revision := written.GetHeader().GetRevision()
	r.Writer.Header().Set("ETag", txn.ETag(revision))
	return apiclient.Written{Revision: revision}, nil
}

func remove(r *route.Request, key []byte) (any, error) {
	if txn.IsConditional(r.Header) {
		// Only a conditional deletion releases the lease of a TTL: any other may come from a user who cannot read the key.
		var result *pb.TxnResponse
		err := DeleteWithLease(r.Context(), r.Store, key, func() (err error) {
			result, err = writeIf(r, key, txn.Delete(string(key)))
			return err
		})
		if err != nil {
			return nil, err
		}
		count := result.Responses[0].GetResponseDeleteRange().GetDeleted()
		return apiclient.Deletion{Revision: result.Header.GetRevision(), Deleted: count > 0}, nil
	}
	deleted, err := r.Once().DeleteRange(r.Context(), &pb.DeleteRangeRequest{Key: key})
	return apiclient.Deletion{Revision: deleted.GetHeader().GetRevision(), Deleted: deleted.GetDeleted() > 0}, err
}

// writeIf executes a write if the conditions of the request hold. The result contains only the response of that write.
func writeIf(r *route.Request, key []byte, write txn.Op) (*pb.TxnResponse, error) {
	request, err := txn.WriteIf(r.Header, key, write)
	if err != nil {
		return nil, err
	}
	result, err := txn.CommitOnce(r, request)
	if err != nil {
		return nil, err
	}
	result.Responses[0], err = txn.Written(r.Header, result)
	return result, err
}
