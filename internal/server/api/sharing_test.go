package api

import (
	"context"
	"fmt"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/memberinfo"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// A revision with many events is read from the table in pieces, between its neighbors.
func TestWatch_ReplaysLargeRevisions(t *testing.T) {
	m := newMember(t, Options{})
	ctx, kv := t.Context(), pb.NewKVClient(m.conn)
	const keys = 40_000
	m.load(t, state.Put, keys, func(i int) proto.Message { return put(fmt.Sprintf("k%06d", i), "") })
	stream, err := pb.NewWatchClient(m.conn).Watch(ctx)
	if err != nil {
		t.Fatal(err)
	}
	before, beforeErr := kv.Put(ctx, &pb.PutRequest{Key: []byte("j")})
	_, deleteErr := kv.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: []byte("k"), RangeEnd: []byte("l")})
	_, afterErr := kv.Put(ctx, &pb.PutRequest{Key: []byte("l")})
	if beforeErr != nil || deleteErr != nil || afterErr != nil {
		t.Fatal(beforeErr, deleteErr, afterErr)
	}
	create := &pb.WatchCreateRequest{Key: []byte("j"), RangeEnd: []byte("m"), StartRevision: before.Header.Revision}
	request := &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}
	if err := stream.Send(request); err != nil {
		t.Fatal(err)
	}
	for _, want := range []int{0, 1, keys, 1} {
		if response, err := stream.Recv(); err != nil || len(response.Events) != want {
			t.Fatalf("%d events, want %d: %v", len(response.GetEvents()), want, err)
		}
	}
}

// applying is a backend whose apply loop stays busy once it is asked to.
type applying struct {
	*sequencer
	busy context.Context // ends when it becomes busy
}

func (a applying) Status() memberinfo.Status {
	s := a.sequencer.Status()
	if a.busy.Err() != nil {
		s.Committed++
	}
	return s
}

func (a applying) Barrier(ctx context.Context) error {
	if a.busy.Err() == nil {
		return nil
	}
	if end, ok := ctx.Deadline(); ok && time.Until(end) < time.Second {
		<-ctx.Done()
	}
	return fault.Timeout
}

func TestLogin_DoesNotWaitForALongApply(t *testing.T) {
	ctx := t.Context()
	busy, becomeBusy := context.WithCancel(ctx)
	defer becomeBusy()
	backend := applying{newSequencer(t), busy}
	auth := pb.NewAuthClient(serve(t, New(Options{Requests: fastLogins}, backend)))
	_, addErr := auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: "root", Password: "right"})
	_, grantErr := auth.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"})
	_, enableErr := auth.AuthEnable(ctx, &pb.AuthEnableRequest{})
	if addErr != nil || grantErr != nil || enableErr != nil {
		t.Fatal(addErr, grantErr, enableErr)
	}
	becomeBusy()
	if _, err := auth.Authenticate(ctx, &pb.AuthenticateRequest{Name: "root", Password: "right"}); err != nil {
		t.Error(err)
	}
	_, err := auth.Authenticate(ctx, &pb.AuthenticateRequest{Name: "root", Password: "newer"})
	wantFault(t, err, fault.Timeout) // only the current state can reject a password
}
