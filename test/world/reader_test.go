//go:build process

package world

import (
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
)

const readerName = "reader"

// A slow reader's keys are written together, and fill HTTP/2's least window of 64 KiB after a few transactions.
const (
	readerKeys       = 4
	readerValueBytes = 4 << 10
	readerWrites     = 20
	readerWindow     = 64 << 10
)

// A slowReader uses gRPC directly, since etcd's client reads without limit on behalf of its caller. Faults may end its
// calls with an error, but what it receives must be right.
type slowReader struct {
	w           *world
	conn        *grpc.ClientConn
	prefix, end []byte
	era         int64
}

// readSlowly watches some keys at a server, but does not read until they have been written many times and the length of
// the step has passed. It then reads slowly, and lists the keys.
func readSlowly(w *world, server string, length time.Duration) {
	p := w.machines[readerName].start()
	defer p.kill()
	conn, err := grpc.NewClient("passthrough:///"+w.machines[server].address(clientPort),
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithStaticStreamWindowSize(readerWindow),
		grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
			return p.dial(ctx, "tcp", address)
		}))
	must(err)
	defer conn.Close()
	prefix := w.newName("/slow/") + "/"
	r := slowReader{w, conn, []byte(prefix), []byte(clientv3.GetPrefixRangeEnd(prefix)), w.era.Load()}
	began, compactions := w.now(), w.compactions.Load()
	ctx, cancel := context.WithTimeout(p.ctx, min(length, recoveryTime)+30*time.Second)
	defer cancel()
	err = r.run(ctx, min(length, recoveryTime))
	isUndisturbed := w.isCalmSince(began-recoveryTime) && !w.machines[server].isExcused() && w.compactions.Load() == compactions && compactions%2 == 0
	switch {
	case err == nil:
		w.tally.add(succeeded+"slow-reader", 1)
	case !w.exempts("a slow reader beside a fault", !isUndisturbed):
		w.broken(progress, fmt.Errorf("a slow reader of %s fails without a fault: %w", server, err))
	default:
		w.logf("the slow reader has failed: %v", err)
	}
}

func (r slowReader) run(ctx context.Context, delay time.Duration) error {
	w, calls := r.w, ctx
	if w.has(withPasswords) {
		login, err := pb.NewAuthClient(r.conn).Authenticate(ctx, &pb.AuthenticateRequest{Name: rootUser, Password: w.passwordOf(rootUser)})
		if err != nil {
			return err
		}
		calls = metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, login.Token)
	}
	stream, err := pb.NewWatchClient(r.conn).Watch(calls)
	if err != nil {
		return err
	}
	create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: r.prefix, RangeEnd: r.end}}
	if err := stream.Send(&pb.WatchRequest{RequestUnion: create}); err != nil {
		return err
	}
	if _, err := stream.Recv(); err != nil {
		return err
	}
	defer w.observer.Delete(ctx, string(r.prefix), clientv3.WithPrefix()) // only to keep snapshots small
	for version := int64(1); version <= readerWrites; version++ {
		var puts []clientv3.Op
		for i := range readerKeys {
			puts = append(puts, clientv3.OpPut(r.key(i), r.value(version)))
		}
		if _, err := w.observer.Txn(ctx).Then(puts...).Commit(); err != nil {
			return err
		}
	}
	time.Sleep(delay)
	if err := r.readEvents(stream); err != nil {
		return err
	}
	return r.list(calls)
}

func (r slowReader) key(i int) string { return fmt.Sprint(string(r.prefix), i) }

func (r slowReader) value(version int64) string {
	return strings.Repeat(string(rune('a'+version)), readerValueBytes)
}

// expect checks that pairs are all the keys at one version, unless a restore has interfered.
func (r slowReader) expect(g guarantee, pairs []*mvccpb.KeyValue, version int64) {
	isRight := len(pairs) == readerKeys
	var got []string
	for i, pair := range pairs {
		isRight = isRight && string(pair.Key) == r.key(i) && pair.Version == version && string(pair.Value) == r.value(version)
		got = append(got, fmt.Sprintf("%s in version %d", pair.Key, pair.Version))
	}
	if !isRight && !r.w.exempts("a slow reader across a restore", !r.w.outlasts(r.era) || r.w.membersFollow.Load()) {
		r.w.broken(g, fmt.Errorf("a slow reader expects %d keys in version %d, but gets %v", readerKeys, version, got))
	}
}

func (r slowReader) readEvents(stream pb.Watch_WatchClient) error {
	for version := int64(1); version <= readerWrites; time.Sleep(50 * time.Millisecond) {
		response, err := stream.Recv()
		if err != nil {
			return err
		}
		if response.Canceled {
			return fmt.Errorf("the watch is canceled: %v", response)
		}
		var pairs []*mvccpb.KeyValue
		for i, e := range response.Events {
			pairs = append(pairs, e.Kv)
			if i == len(response.Events)-1 || response.Events[i+1].Kv.ModRevision != e.Kv.ModRevision {
				r.expect(completeWatches, pairs, version)
				pairs = nil
				version++
			}
		}
	}
	return nil
}

// list reads the keys with Range and with RangeStream.
func (r slowReader) list(ctx context.Context) error {
	kv, request := pb.NewKVClient(r.conn), &pb.RangeRequest{Key: r.prefix, RangeEnd: r.end}
	whole, err := kv.Range(ctx, request)
	if err != nil {
		return err
	}
	r.expect(linearizableKeys, whole.Kvs, readerWrites)
	stream, err := kv.RangeStream(ctx, request)
	var pairs []*mvccpb.KeyValue
	for err == nil {
		var piece *pb.RangeStreamResponse
		piece, err = stream.Recv()
		pairs = append(pairs, piece.GetRangeResponse().GetKvs()...)
	}
	if err != io.EOF {
		return err
	}
	r.expect(linearizableKeys, pairs, readerWrites)
	return nil
}
