package state

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/table"
)

var downgradeKey = []byte{table.Meta, 'd'}

// versionBytesMax is the maximum length of the version string in a downgrade request.
const versionBytesMax = 32

// downgrade changes the version that clients see, and nothing else: package api checks
// whether it is a valid one.
func (b *batch) downgrade(q *pb.DowngradeRequest) (Outcome, error) {
	enable := q.Action == pb.DowngradeRequest_ENABLE
	switch {
	case enable == (q.Version == "") || len(q.Version) > versionBytesMax:
		return refuse(fault.Malformed), nil
	case enable && b.next.Downgrade != "":
		return refuse(fault.DowngradeInProgress), nil
	}

	if enable {
		b.rows.Set(downgradeKey, []byte(q.Version))
	} else {
		b.rows.Delete(downgradeKey)
	}
	b.next.Downgrade = q.Version

	return Outcome{Response: &pb.DowngradeResponse{Header: header(b.keys.Revision())}}, nil
}
