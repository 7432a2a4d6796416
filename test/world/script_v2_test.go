package world

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"

	"github.com/kvorum/kvorum/test/linear"
)

type v2Response struct {
	Node struct {
		Value         string
		ModifiedIndex int64
		Dir           bool
	}
}

// sendV2 returns an error for a swap that fails, because the response does not contain the value.
func (s script) sendV2(ctx context.Context, o *linear.Operation) error {
	request, body := "PUT /v2/keys"+o.Key+"?noMarkers=true", "value="+o.Value
	switch {
	case o.Kind == linear.Get:
		request, body = "GET /v2/keys"+o.Key+"?quorum=true", ""
	case o.Kind == linear.Swap && o.Old == "":
		request += "&prevExist=false"
	case o.Kind == linear.Swap:
		request += "&prevValue=" + o.Old
	}
	r, err := s.call(ctx, request, body)
	if o.Kind == linear.Get && hasStatus(err, http.StatusNotFound) && r.Get("X-Etcd-Index") != "" {
		r.body, err = "{}", nil
	}
	if err != nil {
		return err
	}
	var result v2Response
	must(json.Unmarshal([]byte(r.body), &result))
	if o.Kind == linear.Get {
		o.Seen, o.SeenAt, o.Revision = result.Node.Value, result.Node.ModifiedIndex, atoi(r.Get("X-Etcd-Index"))
	} else {
		o.Revision, o.Done = result.Node.ModifiedIndex, o.Kind == linear.Swap
	}
	return nil
}

func (s script) watchV2(ctx context.Context, record *watchRecord) error {
	for next := record.from; ; {
		var e v2Response
		if err := s.callJSON(ctx, fmt.Sprintf("GET /v2/keys%s?wait=true&recursive=true&waitIndex=%d", keysPrefix, next), "", &e); err != nil {
			return err
		}
		s.w.history.addEvent(record, event{e.Node.ModifiedIndex, e.Node.Value})
		next = e.Node.ModifiedIndex + 1
	}
}
