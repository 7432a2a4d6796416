package queue

import (
	"context"
	"iter"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
)

// The store has no list of queues, only their keys. Reading all keys costs as much as the jobs, and skipping from one queue to the next
// costs a round trip for each. So the search reads the first keys of many gaps in one transaction. It splits what remains of a gap at each
// prefix of the last name: after mail-17, the names that begin with mail-17, with mail-1, with mail- and so on are searched side by side.
// The round trips then grow with the number of different characters that follow a prefix, and not with the number of queues.

// searchKeysMax is the number of keys that one transaction of the search reads.
const searchKeysMax = 500

// A finding is the name of a queue, or else a gap: the keys from key up to end, which have not been searched.
type finding struct{ name, key, end string }

// names yields each queue that has keys in some ranges below Prefix, which are sorted by their beginnings. It ends with the first error.
func names(ctx context.Context, s kvstore.Store, ranges ...*pb.RangeRequest) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		var found []finding // in the order of their keys
		var from, previous string
		for _, r := range ranges {
			if from = max(from, string(r.Key)); from < string(r.RangeEnd) {
				found, from = append(found, finding{key: from, end: string(r.RangeEnd)}), string(r.RangeEnd)
			}
		}
		for len(found) > 0 {
			if name := found[0].name; name != "" {
				if name != previous && !yield(name, nil) {
					return
				}
				found, previous = found[1:], name
				continue
			}
			var err error
			if found, err = searchGaps(ctx, s, found, ranges[0].Serializable); err != nil {
				yield("", err)
				return
			}
		}
	}
}

// searchGaps replaces the first gaps with what one transaction finds in them.
func searchGaps(ctx context.Context, s kvstore.Store, found []finding, isSerializable bool) (next []finding, _ error) {
	var ops []txn.Op
	for _, f := range found {
		if f.name == "" && len(ops) < batchOpsMax {
			gap := &pb.RangeRequest{Key: []byte(f.key), RangeEnd: []byte(f.end), KeysOnly: true, Serializable: isSerializable}
			ops = append(ops, txn.Range(gap))
		}
	}
	for _, op := range ops {
		op.GetRequestRange().Limit = int64(searchKeysMax / len(ops))
	}
	pages, _, err := txn.Read(ctx, s, ops...)
	if err != nil {
		return nil, err
	}
	for _, f := range found {
		if f.name != "" || len(pages) == 0 {
			next = append(next, f)
		} else {
			next, pages = appendFindings(next, pages[0], f.end), pages[1:]
		}
	}
	return next, nil
}

// appendFindings appends the queues in the first keys of a gap, and the parts of the gap that follow them.
func appendFindings(found []finding, page *pb.RangeResponse, end string) []finding {
	var from, last string
	for _, pair := range page.Kvs {
		if string(pair.Key) < from {
			continue
		}
		name, _, inFolder := strings.Cut(strings.TrimPrefix(string(pair.Key), Prefix), "/")
		from = string(pair.Key) + "\x00"
		if inFolder {
			from = clientv3.GetPrefixRangeEnd(PrefixOf(name))
		}
		if inFolder && CheckName(name) == nil {
			found, last = append(found, finding{name: name}), name
		}
	}
	for length := len(last); page.More && length >= 0; length-- {
		if to := min(end, clientv3.GetPrefixRangeEnd(Prefix+last[:length])); from < to {
			found, from = append(found, finding{key: from, end: to}), to
		}
	}
	return found
}
