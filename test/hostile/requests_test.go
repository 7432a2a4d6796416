//go:build process

package hostile

import (
	"context"
	"encoding/binary"
	"fmt"
	"math/bits"
	"sync"
	"testing"
	"time"

	"github.com/cespare/xxhash/v2"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/testenv"
)

// These are valid requests that cost more than they seem to.

// fill stores n keys, in transactions as large as the server allows.
func (v *target) fill(n int) {
	v.t.Helper()
	kv := pb.NewKVClient(v.servers[0].Dial(v.t))
	for at := 0; at < n; {
		txn := &pb.TxnRequest{}
		for ; at < n && len(txn.Success) < 128; at++ {
			txn.Success = append(txn.Success, put(fmt.Appendf(nil, "fill/%08d", at), []byte("x")))
		}
		if _, err := kv.Txn(v.t.Context(), txn); err != nil {
			v.t.Fatal(err)
		}
	}
}

func put(key, value []byte) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key, Value: value}}}
}

func ranged(r *pb.RangeRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: r}}
}

func nested(txn *pb.TxnRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: txn}}
}

var everything = []byte{0}

// try sends a request that the server may refuse, and waits only briefly: the
// server has to handle requests whose client has gone.
func try(t *testing.T, name string, ask func(context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	began := time.Now()
	err := ask(ctx)
	text := fmt.Sprint(err)
	t.Logf("%s: %v after %v", name, text[:min(len(text), 200)], time.Since(began).Round(time.Millisecond))
}

// TestTxn_Cost sends single transactions that read all keys many times.
func TestTxn_Cost(t *testing.T) {
	testenv.Campaign(t)
	compares := make([]*pb.Compare, 128)
	for i := range compares {
		compares[i] = &pb.Compare{
			Key: everything, RangeEnd: everything, Target: pb.Compare_VERSION, Result: pb.Compare_GREATER,
			TargetUnion: &pb.Compare_Version{Version: 0},
		}
	}
	read := &pb.RangeRequest{Key: everything, RangeEnd: everything, SortTarget: pb.RangeRequest_VALUE, SortOrder: pb.RangeRequest_DESCEND, Limit: 1}
	many := func(op *pb.RequestOp) (ops []*pb.RequestOp) {
		for range 127 {
			ops = append(ops, op)
		}
		return append(ops, put([]byte("cost"), nil))
	}
	// At most 128 comparisons and operations may follow each other, so the tree is
	// as wide as it is deep.
	tree := &pb.TxnRequest{Compare: compares[:42]}
	for range 2 {
		branch := tree
		tree = &pb.TxnRequest{}
		for range 42 {
			tree.Success = append(tree.Success, nested(branch))
		}
	}
	tree.Success = append(tree.Success, put([]byte("cost"), nil))
	for _, attack := range []struct {
		name string
		txn  *pb.TxnRequest
	}{
		{"comparisons", tree},
		{"sorted ranges", &pb.TxnRequest{Success: many(ranged(read))}},
		{"nested sorted ranges", &pb.TxnRequest{Success: many(nested(&pb.TxnRequest{Success: many(ranged(read))}))}},
		{"answers", &pb.TxnRequest{Success: many(ranged(&pb.RangeRequest{Key: everything, RangeEnd: everything}))}},
	} {
		t.Run(attack.name, func(t *testing.T) {
			v := start(t, options{})
			v.fill(50_000)
			v.mark()
			kv := pb.NewKVClient(v.servers[0].Dial(t))
			try(t, attack.name, func(ctx context.Context) error { _, err := kv.Txn(ctx, attack.txn); return err })
			v.survives()
		})
	}
}

// TestTxn_Depth nests transactions as deeply as the request size allows.
func TestTxn_Depth(t *testing.T) {
	testenv.Campaign(t)
	v := start(t, options{})
	// Encoded from the inside out: each level is a field of the one around it.
	b := []byte{}
	field := func(number byte, inner []byte) []byte {
		return append(binary.AppendUvarint([]byte{number<<3 | 2}, uint64(len(inner))), inner...)
	}
	for len(b) < 100<<10 { // levels of about seven bytes, each copied
		b = field(2, field(4, b)) // success of the transaction, which is a transaction
	}
	conn := v.servers[0].Dial(t)
	try(t, "nested transactions", func(ctx context.Context) error {
		response := &raw{}
		return conn.Invoke(ctx, "/etcdserverpb.KV/Txn", &raw{b}, response, grpc.ForceCodec(rawCodec{}))
	})
	v.survives()
}

// raw is a message of arbitrary bytes.
type raw struct{ b []byte }

type rawCodec struct{}

func (rawCodec) Marshal(v any) ([]byte, error)   { return v.(*raw).b, nil }
func (rawCodec) Unmarshal(b []byte, v any) error { v.(*raw).b = append([]byte(nil), b...); return nil }
func (rawCodec) Name() string                    { return "proto" }

// TestKeys_Collide puts keys with equal XXH64 hashes, and compares the time
// with that of other keys.
func TestKeys_Collide(t *testing.T) {
	testenv.Campaign(t)
	v := start(t, options{})
	const n = 40_000
	store := func(keys [][]byte) time.Duration {
		before := processorTime(t, v.servers[0])
		kv := pb.NewKVClient(v.servers[0].Dial(t))
		for len(keys) > 0 {
			txn := &pb.TxnRequest{}
			for range min(len(keys), 128) {
				txn.Success = append(txn.Success, put(keys[0], nil))
				keys = keys[1:]
			}
			ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
			_, err := kv.Txn(ctx, txn)
			cancel()
			if err != nil {
				t.Error(err)
				break
			}
		}
		return processorTime(t, v.servers[0]) - before
	}
	var usual, colliding [][]byte
	for i := range uint64(n) {
		colliding = append(colliding, collidingKey(i))
		usual = append(usual, append([]byte("usual"), collidingKey(i)[5:]...))
	}
	if xxhash.Sum64(colliding[0]) != xxhash.Sum64(colliding[1]) {
		t.Fatal("the keys do not collide")
	}
	calm := store(usual)
	attacked := store(colliding)
	t.Logf("%d keys took %v of the processor, colliding ones %v", n, calm, attacked)
	if attacked > 4*calm+time.Second {
		t.Errorf("%d keys took %v of the processor, colliding ones %v", n, calm, attacked)
	}
	v.survives()
}

// collidingKey returns one of 2^64 keys whose XXH64 hash, without a seed, is the
// same. XXH64 reads stripes of 32 bytes into four sums, the first one from the
// first 8 bytes of each: the second stripe undoes what the first one did.
func collidingKey(n uint64) []byte {
	const prime1, prime2 = 11400714785074694791, 14029467366897019727
	sum := func(sum, input uint64) uint64 { return bits.RotateLeft64(sum+input*prime2, 31) * prime1 }
	inverse := uint64(prime2) // of prime2, modulo 2^64, by Newton's method
	for range 6 {
		inverse *= 2 - prime2*inverse
	}
	p1 := uint64(prime1)
	first := sum(p1+prime2, n)
	key := make([]byte, 64)
	binary.LittleEndian.PutUint64(key, n)
	binary.LittleEndian.PutUint64(key[32:], -first*inverse) // makes the sum 0
	return key
}

// TestReads_Expensive sorts and hashes all keys for many clients.
func TestReads_Expensive(t *testing.T) {
	testenv.Campaign(t)
	v := start(t, options{})
	v.fill(50_000)
	v.mark()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
	defer cancel()
	var running sync.WaitGroup
	for i := range 200 {
		running.Go(func() {
			conn := v.servers[0].Dial(t)
			for ctx.Err() == nil {
				if i%4 == 0 {
					pb.NewMaintenanceClient(conn).HashKV(ctx, &pb.HashKVRequest{})
				} else {
					pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: everything, RangeEnd: everything, SortTarget: pb.RangeRequest_VALUE, SortOrder: pb.RangeRequest_DESCEND}, grpc.MaxCallRecvMsgSize(64<<20))
				}
			}
		})
	}
	running.Wait()
	v.survives()
}

// TestAlarm_InventedMember raises a CORRUPT alarm for a member that does not
// exist.
func TestAlarm_InventedMember(t *testing.T) {
	testenv.Campaign(t)
	v := start(t, options{})
	maintenance := pb.NewMaintenanceClient(v.servers[0].Dial(t))
	for i := range uint64(1000) {
		_, err := maintenance.Alarm(t.Context(), &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: 0xbad + i, Alarm: pb.AlarmType_CORRUPT})
		if i == 0 {
			t.Logf("alarm: %v", err)
		}
		if err != nil {
			break
		}
	}
	if _, err := v.client.c.Put(t.Context(), "x", "x"); err != nil {
		t.Errorf("nobody can write any more: %v", err)
		for i := range uint64(1000) {
			maintenance.Alarm(t.Context(), &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, MemberID: 0xbad + i, Alarm: pb.AlarmType_CORRUPT})
		}
	}
	v.survives()
}

// TestLeases_List lists many leases repeatedly.
func TestLeases_List(t *testing.T) {
	testenv.Campaign(t)
	v := start(t, options{})
	const n, clients = 500_000, 100
	lease := pb.NewLeaseClient(v.servers[0].Dial(t))
	var granting sync.WaitGroup
	for range clients {
		granting.Go(func() {
			for range n / clients {
				if _, err := lease.LeaseGrant(t.Context(), &pb.LeaseGrantRequest{TTL: 3600}); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	granting.Wait()
	v.mark()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
	defer cancel()
	var listing sync.WaitGroup
	for range 50 {
		listing.Go(func() {
			for ctx.Err() == nil {
				lease.LeaseLeases(ctx, &pb.LeaseLeasesRequest{}, grpc.MaxCallRecvMsgSize(64<<20))
			}
		})
	}
	listing.Wait()
	v.survives()
}
