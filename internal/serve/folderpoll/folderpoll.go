// Package folderpoll serves a long poll for all keys below a prefix. Each response is the whole folder at one
// revision, so a client cannot miss a change, or see half of a transaction.
package folderpoll

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"unicode/utf8"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/kvorum/kvorum/internal/client/coord"
	"github.com/kvorum/kvorum/internal/client/view"
)

// bytesMax limits the keys and values of a folder.
const bytesMax = 16 << 20

// Module is a coord.Module.
type Module struct{ polls *view.Polls[[]byte] }

// New returns the module of a host.
func New(host coord.Host) Module { return Module{view.NewPolls(host, bytesMax, encode)} }

// Run returns at once: there is no background work.
func (Module) Run(context.Context) {}

// Routes returns the route of the poll.
func (m Module) Routes() []coord.Route {
	return []coord.Route{{Pattern: "GET /api/v1/folder", Parameters: "prefix since wait", Serve: m.serve}}
}

func (m Module) serve(r *coord.Request) (_ any, err error) {
	prefix := r.Params.Get("prefix")
	if prefix == "" {
		return nil, coord.Invalid("prefix", "is required, for example /config/")
	}
	poll := view.Poll{Key: prefix, End: coord.PrefixEnd(prefix)}
	if poll.Since, poll.Wait, err = r.LongPoll(); err != nil {
		return nil, err
	}
	fields, revision, err := m.polls.Do(r.Context(), r.Store, poll)
	if errors.Is(err, view.ErrTooLarge) {
		return nil, coord.Errorf(http.StatusRequestEntityTooLarge,
			"the folder is larger than %d MiB; use a longer prefix, or a watch", bytesMax>>20)
	}
	if err != nil {
		return nil, err
	}
	r.Writer.Header().Set(coord.RevisionHeader, strconv.FormatInt(revision, 10))
	head := fmt.Appendf(nil, `{"revision":%d,`, revision)
	return coord.Response{ContentType: "application/json", Body: head, Tail: fields}, nil
}

// encode returns the rest of a response after its revision. It is the same for as long as the keys are.
func encode(prefix string, kvs []*mvccpb.KeyValue) []byte {
	f := struct {
		Keys   map[string]string `json:"keys"`                  // by name, without the prefix
		Binary map[string][]byte `json:"keys_base64,omitempty"` // if name or value is not UTF-8; both are encoded
	}{map[string]string{}, map[string][]byte{}}
	for _, kv := range kvs {
		switch name := strings.TrimPrefix(string(kv.Key), prefix); {
		case len(kv.Value) == 0 && strings.HasSuffix(string(kv.Key), "/"): // marks a directory of the v2 API
		case utf8.ValidString(name) && utf8.Valid(kv.Value):
			f.Keys[name] = string(kv.Value)
		default:
			f.Binary[base64.StdEncoding.EncodeToString([]byte(name))] = kv.Value
		}
	}
	object, _ := json.Marshal(f) // maps of strings always encode
	return append(object[len("{"):], '\n')
}
