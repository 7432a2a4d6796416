package lineage

import pb "go.etcd.io/etcd/api/v3/etcdserverpb"

// A Position is a revision of one particular store. Whatever keeps a copy of a store's data also keeps its position.
type Position struct {
	Cluster  uint64
	ID       ID // zero if the store has none, as etcd, or if it is unknown
	Revision int64
}

// PositionOf returns the position in the header of a response from a store with a history ID. The header may be nil.
func PositionOf(header *pb.ResponseHeader, id ID) Position {
	return Position{Cluster: header.GetClusterId(), ID: id, Revision: header.GetRevision()}
}

// SameStore reports whether nothing shows that two positions belong to different stores.
func (p Position) SameStore(other Position) bool {
	return p.Cluster == other.Cluster && !p.ID.Differs(other.ID)
}

// Continues reports whether a store at p is still the one that was at an earlier position. p must result from a
// linearizable read that began after that position was seen, because a member that lags also has a lower revision.
func (p Position) Continues(earlier Position) bool {
	return p.SameStore(earlier) && p.Revision >= earlier.Revision
}
