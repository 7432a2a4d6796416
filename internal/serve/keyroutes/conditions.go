package keyroutes

import (
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/fault"
	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/recipe/kv"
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
	matches := func(name string) bool {
		revisions, wildcard := revisionsIn(h, name)
		listed := wildcard || slices.Contains(revisions, revision)
		return revision != 0 && listed
	}
	switch {
	case h[ifMatch] != nil && !matches(ifMatch):
		return ifMatch
	case matches(ifNoneMatch):
		return ifNoneMatch
	}
	return ""
}

// revisionsIn returns the revisions whose ETags a header lists, and whether it is "*". Weak ETags count only in
// If-None-Match.
func revisionsIn(h http.Header, name string) (revisions []int64, wildcard bool) {
	list := strings.Join(h[name], ",")
	for _, tag := range etag.FindAllString(list, -1) {
		if name == ifNoneMatch {
			tag = strings.TrimPrefix(tag, "W/")
		}
		revision, _ := strconv.ParseInt(strings.Trim(tag, `"`), 10, 64)
		if revision > 0 && tag == etagOf(revision) {
			revisions = append(revisions, revision)
		}
	}
	return revisions, list == "*"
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
	// One transaction decides, so that a repetition with an Idempotency-Key gets the first result.
	read := kv.Range(&pb.RangeRequest{Key: key, KeysOnly: true})
	txn := &pb.TxnRequest{Compare: matchesNone(r.Header, ifNoneMatch, key), Success: []kv.Op{write}, Failure: []kv.Op{read}}
	if r.Header[ifMatch] != nil {
		txn = &pb.TxnRequest{Compare: matchesNone(r.Header, ifMatch, key), Success: []kv.Op{read}, Failure: []kv.Op{kv.Nested(txn)}}
	}
	result, err := r.Store.KV.Txn(r.WriteContext(), txn)
	if coord.Is(err, fault.UnchangedResponseGone) { // only the branch of a false condition reads the key
		return nil, coord.Errorf(http.StatusPreconditionFailed, "a condition was false at the first attempt with this Idempotency-Key")
	}
	if err != nil {
		return nil, err
	}
	if nested := result.Responses[0].GetResponseTxn(); nested != nil {
		result.Responses = nested.Responses
	}
	if found := result.Responses[0].GetResponseRange(); found != nil {
		revision := kv.First(found).GetModRevision()
		return nil, conditionError(failedCondition(r.Header, revision), revision)
	}
	return result, nil
}

// matchesNone returns comparisons that all hold if a key matches no ETag of a header.
func matchesNone(h http.Header, name string, key []byte) (all []*pb.Compare) {
	revisions, wildcard := revisionsIn(h, name)
	if wildcard {
		return []*pb.Compare{kv.Modified(string(key), 0)}
	}
	for _, revision := range revisions {
		differs := kv.Modified(string(key), revision)
		differs.Result = pb.Compare_NOT_EQUAL
		all = append(all, differs)
	}
	return all
}
