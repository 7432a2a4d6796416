package etcdimport

import (
	"bufio"
	"context"
	"fmt"
	"iter"
	"net/http"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/encoding/protodelim"

	"github.com/kvorum/kvorum/internal/backup/etcdwal"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
)

// entriesPath is where a swapped member serves the end of etcd's log, as Raft entries with a length prefix.
const entriesPath = "/swap/entries"

const (
	// A transfer fails if nothing arrives for entryTimeout, and the owner of the log converts instead. That is the time
	// for the largest request that etcd recommends, 10 MiB, at a tenth of hashBytesPerSecond.
	entryTimeout = 10 * time.Second

	entryBytesMax = 512 << 20
)

// entriesRequest asks for the entries after one position of a log that ends at another.
type entriesRequest struct {
	After lineage.EtcdPosition `json:"after"` // Its term is 0 if it is unknown.
	Last  lineage.EtcdPosition `json:"last"`

	// Verifies promises that the result is compared with the database. Version 0.11.0 sends no entries without it.
	Verifies bool `json:"verifies"`
}

// serveEntries responds to an entriesRequest.
func (s *source) serveEntries(w http.ResponseWriter, r *http.Request) {
	var q entriesRequest
	if !decodeRequest(w, r, &q) {
		return
	}
	term := s.log.TermAt(q.After.Index)
	diverged := term != 0 && q.After.Term != 0 && term != q.After.Term
	available := q.After.Index == q.Last.Index || (s.log.Has(q.After.Index+1) && s.log.Has(q.Last.Index))
	if q.Last != s.position(s.log.Last()) || diverged || !available {
		http.Error(w, "these entries are not available", http.StatusGone)
		return
	}
	for e, err := range s.log.Entries(q.After.Index, q.Last.Index) {
		message := &raftpb.Entry{Index: &e.Index, Term: &e.Term, Data: e.Data}
		if e.Membership {
			message.Type = raftpb.EntryConfChange.Enum()
		}
		if err == nil {
			_, err = protodelim.MarshalTo(w, message)
		}
		if err != nil {
			return // The receiver notices that entries are missing.
		}
	}
}

// fetchEntries passes the requested entries of another member to use, unless that member rejects the request.
func fetchEntries(
	ctx context.Context, peer peerClient, q entriesRequest, use func(iter.Seq2[etcdwal.Entry, error]) error,
) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stalled := time.AfterFunc(entryTimeout, cancel)
	defer stalled.Stop()
	response, err := peer.get(ctx, entriesPath, q)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("the member cannot send the entries after %d: %s", q.After.Index, response.Status)
	}
	stalled.Stop()
	body := bufio.NewReader(response.Body)
	return use(func(yield func(etcdwal.Entry, error) bool) {
		for index := q.After.Index + 1; index <= q.Last.Index; index++ {
			stalled.Reset(entryTimeout)
			var e raftpb.Entry
			err := protodelim.UnmarshalOptions{MaxSize: entryBytesMax}.UnmarshalFrom(body, &e)
			stalled.Stop() // Applying the entry may take long.
			if err == nil && e.GetIndex() != index {
				err = fmt.Errorf("entry %d has arrived instead", e.GetIndex())
			}
			if err != nil {
				yield(etcdwal.Entry{}, fmt.Errorf("receive entry %d: %w", index, err))
				return
			}
			membership := e.GetType() != raftpb.EntryNormal
			if !yield(etcdwal.Entry{Index: index, Term: e.GetTerm(), Membership: membership, Data: e.Data}, nil) {
				return
			}
		}
	})
}
