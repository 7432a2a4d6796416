package lineage

import pb "go.etcd.io/etcd/api/v3/etcdserverpb"

// A StoreRevision is a revision of one particular store. Whatever keeps a copy of a store's data also keeps its StoreRevision.
type StoreRevision struct {
	Cluster  uint64
	ID       ID // zero if the store has none, as etcd, or if it is unknown
	Revision int64
}

// StoreRevisionOf returns the revision in the header of a response from a store with a history ID. The header may be nil.
func StoreRevisionOf(header *pb.ResponseHeader, id ID) StoreRevision {
	return StoreRevision{Cluster: header.GetClusterId(), ID: id, Revision: header.GetRevision()}
}

// SameStore reports whether nothing shows that two revisions belong to different stores.
func (p StoreRevision) SameStore(other StoreRevision) bool {
	return p.Cluster == other.Cluster && !p.ID.Differs(other.ID)
}

// Continues reports whether a store at p is still the one that was at an earlier revision. p must result from a
// linearizable read that began after that revision was seen, because a member that lags also has a lower revision.
func (p StoreRevision) Continues(earlier StoreRevision) bool {
	return p.SameStore(earlier) && p.Revision >= earlier.Revision
}
