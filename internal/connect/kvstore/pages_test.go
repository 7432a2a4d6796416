package kvstore

import (
	"cmp"
	"errors"
	"fmt"
	"iter"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

var errLost = errors.New("the connection is lost")

// A store has the keys a to e. Its revision is the number of requests that it has received.
type store struct {
	failsAt  int // the number of the request that fails
	requests []string
}

func (s *store) read(r *pb.RangeRequest) (*pb.RangeResponse, error) {
	s.requests = append(s.requests, fmt.Sprintf("%s@%d", r.Key, r.Revision))
	if len(s.requests) == s.failsAt {
		return nil, errLost
	}
	page := &pb.RangeResponse{Header: &pb.ResponseHeader{Revision: int64(len(s.requests))}}
	for _, key := range []string{"a", "b", "c", "d", "e"} {
		switch {
		case key < string(r.Key):
		case len(page.Kvs) < int(r.Limit):
			page.Kvs = append(page.Kvs, &mvccpb.KeyValue{Key: []byte(key)})
		default:
			page.More = true
		}
	}
	return page, nil
}

// keysOf returns the keys of each page, followed by a space.
func keysOf(all iter.Seq2[*pb.RangeResponse, error]) (keys string, failure error) {
	for page, err := range all {
		for _, pair := range page.GetKvs() {
			keys += string(pair.Key)
		}
		keys, failure = keys+" ", cmp.Or(failure, err)
	}
	return keys, failure
}

func TestPages_OnlyPinnedOnesShareARevision(t *testing.T) {
	for name, c := range map[string]struct {
		pages    func(*pb.RangeRequest, PageReader) iter.Seq2[*pb.RangeResponse, error]
		revision int64
		want     []string
	}{
		"unpinned":              {UnpinnedPages, 0, []string{"a@0", "b\x00@0", "d\x00@0"}},
		"pinned by a response":  {PinnedPages, 0, []string{"a@0", "b\x00@1", "d\x00@1"}},
		"pinned by the request": {PinnedPages, 7, []string{"a@7", "b\x00@7", "d\x00@7"}},
	} {
		var s store
		keys, err := keysOf(c.pages(&pb.RangeRequest{Key: []byte("a"), Limit: 2, Revision: c.revision}, s.read))
		if keys != "ab cd e " || err != nil || !slices.Equal(s.requests, c.want) {
			t.Errorf("%s: got %q and %v with the requests %q", name, keys, err, s.requests)
		}
	}
}

func TestPages_ContinueAfterAnErrorWithTheCallersLimit(t *testing.T) {
	s, request := store{failsAt: 2}, &pb.RangeRequest{Key: []byte("a"), Limit: 2}
	if keys, err := keysOf(PinnedPages(request, s.read)); keys != "ab  " || !errors.Is(err, errLost) {
		t.Fatalf("got %q and %v", keys, err)
	}
	request.Limit = 3
	if keys, err := keysOf(PinnedPages(request, s.read)); keys != "cde " || err != nil || s.requests[2] != "b\x00@1" {
		t.Errorf("got %q and %v with the requests %q", keys, err, s.requests)
	}
}

func TestPages_EndWithoutProgress(t *testing.T) {
	var s store // with the limit 0, it reports more keys and returns none
	if keys, err := keysOf(UnpinnedPages(&pb.RangeRequest{Key: []byte("a")}, s.read)); keys != " " || err != nil {
		t.Errorf("got %q and %v", keys, err)
	}
}
