package httpapi

import (
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/state"
)

// query is the parameters of a request. Their values are bytes: a key need not be text.
type query map[string]string

func invalid(format string, args ...any) error {
	return status.Error(codes.InvalidArgument, "kvorum: "+fmt.Sprintf(format, args...))
}

// parseQuery refuses parameters that are not among the known ones, which are separated by
// spaces: a misspelt one must not have the effect of a missing one.
func parseQuery(text, known string) (query, error) {
	values, err := url.ParseQuery(text)
	if err != nil {
		return nil, invalid("the query is malformed: %v", err)
	}
	q := query{}
	for name, value := range values {
		if !slices.Contains(strings.Fields(known), name) {
			if known == "" {
				return nil, invalid("this request has no parameters")
			}
			return nil, invalid("the parameter %.40q is unknown; known parameters: %s", name, known)
		}
		if len(value) > 1 {
			return nil, invalid("the parameter %s is given more than once", name)
		}
		q[name] = value[0]
	}
	return q, nil
}

// number returns a parameter that is a number in [least, most].
func (q query) number(name string, otherwise, least, most int) (int, error) {
	text, ok := q[name]
	if !ok {
		return otherwise, nil
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < least || n > most {
		return 0, invalid("%s must be a number from %d to %d", name, least, most)
	}
	return n, nil
}

// revision returns a parameter that is a revision, or 0 if it is missing.
func (q query) revision(name string) (int64, error) {
	text, ok := q[name]
	if !ok {
		return 0, nil
	}
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil || n < 1 {
		return 0, invalid("%s must be a revision, which is a positive number", name)
	}
	return n, nil
}

// truth returns a parameter that is true or false.
func (q query) truth(name string) (bool, error) {
	switch q[name] {
	case "true":
		return true, nil
	case "", "false":
		return false, nil
	}
	return false, invalid("%s must be true or false", name)
}

// time returns a parameter that is a time as in RFC 3339, or the zero time if it is missing.
func (q query) time(name string) (time.Time, error) {
	text, ok := q[name]
	if !ok {
		return time.Time{}, nil
	}
	t, err := time.Parse(time.RFC3339, text)
	if err != nil {
		return t, invalid("%s must be a time such as 2026-12-23T12:00:00Z", name)
	}
	return t, nil
}

// message returns the request of etcd's API that reads the same, by which a request with some
// parameters is admitted and recorded.
func (q query) message(parameters string) proto.Message {
	switch first, _, _ := strings.Cut(parameters, " "); first {
	case "key":
		return &pb.RangeRequest{Key: []byte(q["key"]), Serializable: true}
	case "user":
		return &pb.AuthUserGetRequest{Name: q["user"]}
	case "prefix":
		span, _ := state.Span{End: []byte{0}}.Below(q["prefix"])
		return &pb.RangeRequest{Key: span.Key, RangeEnd: span.End, Serializable: true}
	}
	return &pb.StatusRequest{}
}
