package keyroutes

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"unicode/utf8"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/kvorum/kvorum/internal/client/apiclient"
	"github.com/kvorum/kvorum/internal/client/coord"
	"github.com/kvorum/kvorum/internal/client/grant"
	"github.com/kvorum/kvorum/internal/client/view"
)

// folderBytesMax limits the keys and values of a folder.
const folderBytesMax = 16 << 20

func folderNeeds(r *coord.Request) []grant.Grant {
	return []grant.Grant{{Permission: grant.Read, Subject: grant.Prefix(r.Params.Get("prefix"))}}
}

// pollFolder serves a long poll for all keys below a prefix. Each response is the whole folder at one revision, so a
// client cannot miss a change, or see half of a transaction.
func (m Module) pollFolder(r *coord.Request) (_ any, err error) {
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
			"the folder is larger than %d MiB; use a longer prefix, or a watch", folderBytesMax>>20)
	}
	if err != nil {
		return nil, err
	}
	r.Writer.Header().Set(coord.RevisionHeader, strconv.FormatInt(revision, 10))
	head := fmt.Appendf(nil, `{"revision":%d,`, revision)
	return coord.Response{ContentType: "application/json", Body: head, Tail: fields}, nil
}

// encodeFolder returns the rest of an apiclient.Folder after its revision. It is the same for as long as the keys are.
func encodeFolder(prefix string, kvs []*mvccpb.KeyValue) []byte {
	f := apiclient.FolderKeys{Keys: map[string]string{}, Binary: map[string][]byte{}}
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
