package etcdimport

import (
	"errors"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// describe returns the database of a member that has applied these requests, and has recorded an index.
func describe(t *testing.T, index uint64, requests ...*pb.InternalRaftRequest) *ownerDatabase {
	r := newReplay(t, 7)
	must(t, applyAll(t, r, entriesOf(t, requests...)))
	must(t, r.loader.Commit())
	d, err := r.digest()
	must(t, err)
	h, err := r.machine.View().HashKV(0)
	must(t, err)
	keys := func() (keyHash, error) { return keyHash{h.HashRevision, h.CompactRevision, h.Hash}, nil }
	return &ownerDatabase{databaseHead{index, d}, keys}
}

func TestVerify_NeedsTheStateOfTheDatabase(t *testing.T) {
	type log = []*pb.InternalRaftRequest
	put := func(value string) *pb.InternalRaftRequest {
		return &pb.InternalRaftRequest{Put: &pb.PutRequest{Key: []byte("k"), Value: []byte(value)}}
	}
	grant := &pb.InternalRaftRequest{LeaseGrant: &pb.LeaseGrantRequest{ID: 7, TTL: 60}}
	role := &pb.InternalRaftRequest{AuthRoleAdd: &pb.AuthRoleAddRequest{Name: "r"}}
	compact := &pb.InternalRaftRequest{Compaction: &pb.CompactionRequest{Revision: 2}}
	entries := log{put("1"), grant, put("2"), role}
	for name, c := range map[string]struct {
		index     uint64
		database  log
		differing string
	}{
		"no entry":            {0, nil, ""},
		"some entries":        {2, entries[:2], ""},
		"all entries":         {4, entries, ""},
		"the index of 3.4":    {1, entries[:2], ""},
		"a later revision":    {1, log{put("1"), put("2")}, "keys"},
		"another value":       {2, log{put("0"), grant}, "keys"},
		"a rejected put":      {3, entries[:2], "keys"},
		"a rejected lease":    {2, entries[:1], "leases"},
		"a rejected role":     {4, entries[:3], "users"},
		"a missed alarm":      {1, log{put("1"), grant, noSpace}, "alarms"},
		"a missed compaction": {1, log{put("1"), grant, compact}, "compacted revision"},
	} {
		r := newReplay(t, 7)
		err := applyAll(t, r, describe(t, c.index, c.database...).verify(r, 0, entriesOf(t, entries...)))
		named := errors.Is(err, errResultDiffers) && strings.HasSuffix(err.Error(), ": "+c.differing)
		if (err != nil || c.differing != "") && !named {
			t.Errorf("%s: got %v, want a difference in %q", name, err, c.differing)
		}
	}
}
