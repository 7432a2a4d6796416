package keys

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/connect/permission"
	"github.com/kvorum/kvorum/internal/connect/view"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/poll"
	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/feature/route/longpoll"
)

// folderBytesMax limits the keys and values of a folder.
const folderBytesMax = 16 << 20

// storeTimeout limits each request that a poll makes through package release.
const storeTimeout = 7 * time.Second

var errNoPrefix = kvstore.Invalid("prefix", "is required, for example /config/")

func folderNeeds(r *route.Request) []permission.Grant {
	return []permission.Grant{{Permission: permission.Read, Subject: permission.PrefixSubject(r.Params.Get("prefix"))}}
}

// pollFolder serves a long poll for all keys below a prefix. Each response is the whole folder at one revision, so a
// client cannot miss a change, or see half of a transaction.
func (m Module) pollFolder(r *route.Request) (_ any, err error) {
	prefix := r.Params.Get("prefix")
	if prefix == "" {
		return nil, errNoPrefix
	}
	p := longpoll.Poll{Key: prefix, End: clientv3.GetPrefixRangeEnd(prefix)}
	if p.Since, p.Wait, err = r.LongPoll(); err != nil {
		return nil, err
	}
	hadKeys, err := r.Bool("had_keys")
	if err != nil {
		return nil, err
	}
	fields, revision, err := m.awaitFolder(r, p, hadKeys)
	if err != nil {
		return nil, explainSize(err)
	}
	r.Writer.Header().Set(route.RevisionHeader, strconv.FormatInt(revision, 10))
	head := fmt.Appendf(nil, `{"revision":%d,`, revision)
	return route.Response{ContentType: "application/json", Body: head, Tail: fields}, nil
}

var emptyFolder = encodeFolder("", nil)

// awaitFolder is Polls.Do, but withholds the empty folder of a store that has replaced the client's. It then waits for keys for
// the rest of the time, so that a client that repeats the poll at once causes no load.
func (m Module) awaitFolder(r *route.Request, p longpoll.Poll, hadKeys bool) (fields []byte, revision int64, err error) {
	deadline := time.Now().Add(p.Wait)
	fields, revision, err = m.polls.Do(r.Context(), r.Store, p)
	if err != nil || p.Since == 0 || !bytes.Equal(fields, emptyFolder) {
		return fields, revision, err
	}
	lost := poll.CheckEmpty(r.Context(), release.Folder{Store: r.Store, Prefix: p.Key, Timeout: storeTimeout}, p.Since, hadKeys)
	if !errors.As(lost, new(*kvstore.Error)) {
		return fields, revision, lost
	}
	p.Since, p.Wait = revision, max(0, time.Until(deadline))
	fields, revision, err = m.polls.Do(r.Context(), r.Store, p)
	if err == nil && bytes.Equal(fields, emptyFolder) {
		err = lost
	}
	return fields, revision, err
}

// encodeFolder returns the rest of an apiclient.Folder after its revision. It is the same for as long as the keys are.
func encodeFolder(prefix string, kvs []*mvccpb.KeyValue) []byte {
	f := noKeys()
	for _, kv := range kvs {
		addKey(f, prefix, strings.TrimPrefix(string(kv.Key), prefix), kv.Value)
	}
	object, _ := json.Marshal(f) // maps of strings always encode
	return append(object[len("{"):], '\n')
}

func noKeys() apiclient.FolderKeys {
	return apiclient.FolderKeys{Keys: map[string]string{}, Binary: map[string][]byte{}}
}

func addKey(f apiclient.FolderKeys, prefix, name string, value []byte) {
	switch {
	case len(value) == 0 && strings.HasSuffix(prefix+name, "/"): // marks a directory of the v2 API
	case utf8.ValidString(name) && utf8.Valid(value):
		f.Keys[name] = string(value)
	default:
		f.Binary[base64.StdEncoding.EncodeToString([]byte(name))] = value
	}
}

// explainSize adds the limit and the remedy to view.ErrTooLarge, and returns other errors unchanged.
func explainSize(err error) error {
	if errors.Is(err, view.ErrTooLarge) {
		return kvstore.Errorf(http.StatusRequestEntityTooLarge,
			"the folder is larger than %d MiB; use a longer prefix, or a watch", folderBytesMax>>20)
	}
	return err
}
