package gate

import (
	"context"
	"path"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// MarkDirectories adds the missing markers of the directories above a node that a v2 write has just stored.
//
// The write itself marks only the directories that it creates, and that rule is part of the state's format. So the
// markers of directories that v3 keys imply follow at the next revision. Like all markers above a node, they require
// no permission.
func (ws *Writes) MarkDirectories(ctx context.Context, written *state.Node) error {
	view := ws.backend.View()
	var marks []*pb.RequestOp
	for dir := path.Dir(written.Path); dir != "/"; dir = path.Dir(dir) {
		if marker := []byte(dir + "/"); view.KeyCount(state.Span{Key: marker}) == 0 {
			put := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: marker}}}
			unlessExists := &pb.TxnRequest{Compare: exists(marker), Failure: []*pb.RequestOp{put}}
			marks = append(marks, &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: unlessExists}})
		}
	}
	if len(marks) == 0 {
		return nil
	}

	// A directory that was deleted meanwhile must not return.
	key := written.Path
	if written.Dir {
		key += "/"
	}
	txn := &pb.TxnRequest{Compare: exists([]byte(key)), Success: marks}
	command, err := state.Command{Kind: state.Txn, Principal: state.Cluster, Request: txn}.Append(nil)
	if err != nil {
		return err
	}
	began := time.Now()
	out, err := ws.backend.Propose(context.WithoutCancel(ctx), command)
	return ws.conclude(ctx, state.Txn, began, &out, ws.limiter.fromBackend(err))
}

func exists(key []byte) []*pb.Compare {
	return []*pb.Compare{{Key: key, Target: pb.Compare_VERSION, Result: pb.Compare_GREATER, TargetUnion: &pb.Compare_Version{}}}
}
