package keyroutes

import (
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/client/coord"
	"github.com/kvorum/kvorum/internal/client/kv"
)

// The headers of conditional requests (RFC 9110, section 13).
const (
	ifMatch     = "If-Match"
	ifNoneMatch = "If-None-Match"
)

// etagOf returns the ETag of a key that was last changed at a revision.
func etagOf(revision int64) string { return `"` + strconv.FormatInt(revision, 10) + `"` }

var (
	etag     = regexp.MustCompile(`(?:W/)?"[^"]*"`)
	etagList = regexp.MustCompile(`^(?:\*|[\s,]*(?:` + etag.String() + `\s*(?:,[\s,]*|$))+)$`)
)

func isConditional(h http.Header) bool { return h[ifMatch] != nil || h[ifNoneMatch] != nil }

// failedCondition returns the name of the first header whose condition is false, or "". The revision of a key that does not
// exist is 0.
func failedCondition(h http.Header, revision int64) string {
	matches := func(name, tag string) bool {
		list := strings.Join(h[name], ",")
		listed := list == "*" || slices.Contains(etag.FindAllString(list, -1), tag)
		return revision != 0 && listed
	}
	switch tag := etagOf(revision); {
	case h[ifMatch] != nil && !matches(ifMatch, tag):
		return ifMatch
	case matches(ifNoneMatch, tag), matches(ifNoneMatch, "W/"+tag):
		return ifNoneMatch
	}
	return ""
}

func conditionError(header string, revision int64) error {
	state := "does not exist"
	if revision != 0 {
		state = "has the ETag " + etagOf(revision)
	}
	return coord.Errorf(http.StatusPreconditionFailed, "the condition in %s is false: the key %s", header, state)
}

// writeIf executes a write if the conditions of the request hold at the same revision.
func writeIf(r *coord.Request, key []byte, write *pb.RequestOp) (*pb.TxnResponse, error) {
	for _, name := range []string{ifMatch, ifNoneMatch} {
		if values := r.Header[name]; values != nil && !etagList.MatchString(strings.Join(values, ",")) {
			return nil, coord.Invalid(name, `must be * or a list of ETags with their quotes, such as "17"`)
		}
	}
	for {
		found, err := r.Store.KV.Range(r.Context(), &pb.RangeRequest{Key: key, KeysOnly: true})
		if err != nil {
			return nil, err
		}
		revision := kv.First(found).GetModRevision()
		if header := failedCondition(r.Header, revision); header != "" {
			return nil, conditionError(header, revision)
		}
		result, err := r.Store.KV.Txn(r.Context(), kv.If(kv.Modified(string(key), revision), write))
		if err != nil || result.Succeeded {
			return result, err
		}
	}
}
