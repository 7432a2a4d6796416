package txn

import (
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/protocol/fault"
)

// Conditions are the headers of the routes that honor conditions on a key (RFC 9110, section 13).
var Conditions = []route.Parameter{
	route.Text(route.IfMatch, "The key must have one of these ETags, or with * must exist."),
	route.Text(route.IfNoneMatch, "The key must have none of these ETags, or with * must not exist."),
}

// ETag returns the ETag of a key that was last changed at a revision.
func ETag(revision int64) string { return `"` + strconv.FormatInt(revision, 10) + `"` }

var (
	etag     = regexp.MustCompile(`(?:W/)?"[^"]*"`)
	etagList = regexp.MustCompile(`^(?:\*|[\s,]*(?:` + etag.String() + `\s*(?:,[\s,]*|$))+)$`)
)

// IsConditional reports whether a request has a condition.
func IsConditional(h http.Header) bool { return h[route.IfMatch] != nil || h[route.IfNoneMatch] != nil }

// FailedCondition returns the name of the first header whose condition is false, or "". The revision of a key that does not
// exist is 0.
func FailedCondition(h http.Header, revision int64) string {
	matches := func(name string) bool {
		revisions, wildcard := revisionsIn(h, name)
		listed := wildcard || slices.Contains(revisions, revision)
		return revision != 0 && listed
	}
	switch {
	case h[route.IfMatch] != nil && !matches(route.IfMatch):
		return route.IfMatch
	case matches(route.IfNoneMatch):
		return route.IfNoneMatch
	}
	return ""
}

// revisionsIn returns the revisions whose ETags a header lists, and whether it is "*". Weak ETags count only in
// If-None-Match.
func revisionsIn(h http.Header, name string) (revisions []int64, wildcard bool) {
	list := strings.Join(h[name], ",")
	for _, tag := range etag.FindAllString(list, -1) {
		if name == route.IfNoneMatch {
			tag = strings.TrimPrefix(tag, "W/")
		}
		revision, _ := strconv.ParseInt(strings.Trim(tag, `"`), 10, 64)
		if revision > 0 && tag == ETag(revision) {
			revisions = append(revisions, revision)
		}
	}
	return revisions, list == "*"
}

// ConditionError returns the rejection of a request whose condition is false for a key with a revision.
func ConditionError(header string, revision int64) error {
	state := "does not exist"
	if revision != 0 {
		state = "has the ETag " + ETag(revision)
	}
	return kvstore.Errorf(http.StatusPreconditionFailed, "the condition in %s is false: the key %s", header, state)
}

// WriteIf returns a transaction that executes a write if the conditions of a request hold. Pass its response to Written.
// One transaction decides, so that a repetition with an Idempotency-Key gets the first result.
func WriteIf(h http.Header, key []byte, write Op) (*pb.TxnRequest, error) {
	for _, name := range []string{route.IfMatch, route.IfNoneMatch} {
		if values := h[name]; values != nil && !etagList.MatchString(strings.Join(values, ",")) {
			return nil, kvstore.Invalid(name, `must be * or a list of ETags with their quotes, such as "17"`)
		}
	}
	read := Range(&pb.RangeRequest{Key: key, KeysOnly: true})
	txn := &pb.TxnRequest{Compare: matchesNone(h, route.IfNoneMatch, key), Success: []Op{write}, Failure: []Op{read}}
	if h[route.IfMatch] != nil {
		txn = &pb.TxnRequest{Compare: matchesNone(h, route.IfMatch, key), Success: []Op{read}, Failure: []Op{Nested(txn)}}
	}
	return txn, nil
}

// CommitOnce executes a transaction of WriteIf, which may be nested in others, with the Idempotency-Key of the request.
func CommitOnce(r *route.Request, request *pb.TxnRequest) (*pb.TxnResponse, error) {
	result, err := r.Once().Txn(r.Context(), request)
	if kvstore.Is(err, fault.UnchangedResponseGone) { // only the branch of a false condition reads the key
		return nil, kvstore.Errorf(http.StatusPreconditionFailed, "a condition was false at the first attempt with this Idempotency-Key")
	}
	return result, err
}

// Written returns the response of the write in a transaction of WriteIf, which may be nested in others, or the error of
// the condition that was false.
func Written(h http.Header, result *pb.TxnResponse) (*pb.ResponseOp, error) {
	op := result.Responses[0]
	if nested := op.GetResponseTxn(); len(nested.GetResponses()) > 0 {
		return Written(h, nested)
	}
	if found := op.GetResponseRange(); found != nil {
		revision := First(found).GetModRevision()
		return nil, ConditionError(FailedCondition(h, revision), revision)
	}
	return op, nil
}

// matchesNone returns comparisons that all hold if a key matches no ETag of a header.
func matchesNone(h http.Header, name string, key []byte) (all []*pb.Compare) {
	revisions, wildcard := revisionsIn(h, name)
	if wildcard {
		return []*pb.Compare{Modified(string(key), 0)}
	}
	for _, revision := range revisions {
		differs := Modified(string(key), revision)
		differs.Result = pb.Compare_NOT_EQUAL
		all = append(all, differs)
	}
	return all
}
