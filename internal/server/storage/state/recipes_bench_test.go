package state_test

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/queue/queueplan"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// recipeBatch is the number of commands in an entry when a few dozen clients are busy.
const recipeBatch = 8

// BenchmarkApplyRecipes is BenchmarkApply for the commands that the Go client causes with its queues and locks.
//
//	go test ./internal/server/storage/state -run - -bench ApplyRecipes -benchtime 100000x
func BenchmarkApplyRecipes(b *testing.B) {
	b.Run("enqueue", func(b *testing.B) {
		l := newRecipeLoad(b)
		l.enqueue(b.N)
		l.measure()
	})
	b.Run("take and acknowledge", func(b *testing.B) {
		l := newRecipeLoad(b)
		l.enqueue(b.N)
		l.apply()
		for id := range int64(b.N) {
			l.advance(id + 1)
		}
		l.measure()
	})
	b.Run("lock and unlock", func(b *testing.B) {
		l := newRecipeLoad(b)
		inGroups(b.N, l.lock, l.unlock)
		l.measure()
	})
}

// inGroups runs n operations of two steps, as 32 concurrent clients would.
func inGroups(n int, first, second func(id int64)) {
	const clients = 32
	for id := int64(1); id <= int64(n)+clients; id++ {
		if id > clients {
			second(id - clients)
		}
		if id <= int64(n) {
			first(id)
		}
	}
}

// recipeLoad collects entries, and then applies them. Each command has a request ID.
type recipeLoad struct {
	b       *testing.B
	machine *state.Machine
	entries []state.Entry
	index   state.Index
	lease   int64 // shared by the keys of the queue
}

const benchQueue = queueplan.Keys("/kvorum/queues/jobs/")

func newRecipeLoad(b *testing.B) *recipeLoad {
	m, err := state.Open(state.Options{Dir: b.TempDir(), MemtableBytes: 16 << 20, HistoryCacheBytes: 24 << 20})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { m.Close() })
	if err := m.Bootstrap(state.Genesis{Cluster: 1, Format: state.Format, Index: 1}); err != nil {
		b.Fatal(err)
	}
	return &recipeLoad{b: b, machine: m, index: 1}
}

func (l *recipeLoad) add(c state.Command) {
	if len(l.entries) == 0 || len(l.entries[len(l.entries)-1].Commands) == recipeBatch {
		l.index++
		l.entries = append(l.entries, state.Entry{Index: l.index, Term: 1, NeedsOutcomes: l.index%3 == 0})
	}
	encoded, _ := c.Append(nil)
	last := &l.entries[len(l.entries)-1]
	last.Commands = append(last.Commands, encoded)
}

func (l *recipeLoad) request(kind state.Kind, request proto.Message) {
	c := state.Command{Kind: kind, Request: request}
	c.Identify(requestid.New(), nil, requestid.Position{Offset: state.RequestsOf(l.machine.View()).End.Offset})
	l.add(c)
}

// sharedLease returns the lease for a job. As in a queue, 256 keys share one.
func (l *recipeLoad) sharedLease(job int64) int64 {
	if job%256 == 1 {
		l.lease = rand.Int64()
		l.request(state.LeaseGrant, &pb.LeaseGrantRequest{ID: l.lease, TTL: 120})
	}
	return l.lease
}

func (l *recipeLoad) enqueue(n int) {
	for range n {
		job := &queuepb.Job{Body: make([]byte, 256), Attempts: 5, LengthMax: queueplan.IDEnd, Key: []byte(requestid.New()), Automatic: true}
		l.request(queueplan.AddKind, &queuepb.AddCommand{
			Prefix: []byte(benchQueue), Jobs: []*queuepb.EnqueueCommand{{Job: job, Time: time.Now().UnixMilli()}},
		})
	}
}

// advance claims a job, and acknowledges the one that its worker, one of 32, had before.
func (l *recipeLoad) advance(id int64) {
	worker := &queuepb.Claimant{Name: []byte("worker on host (PID 1000)"), Seconds: 30, Random: id, Lease: l.sharedLease(id)}
	done := queueplan.Receipt{ID: max(0, id-32), Seconds: 30, Random: id - 32}
	l.request(queueplan.AdvanceKind, &queuepb.AdvanceCommand{
		Claim:  &queuepb.ClaimCommand{Prefix: []byte(benchQueue), Time: time.Now().UnixMilli(), Claimants: []*queuepb.Claimant{worker}},
		DoneId: done.ID, DoneReceipt: []byte(done.String()),
	})
}

// lockLease scatters the leases of locks, as random IDs do.
func lockLease(id int64) int64 { return int64(uint64(id) * 0x9e3779b97f4a7c15 >> 1) }

func (l *recipeLoad) lock(id int64) {
	name, lease := fmt.Sprint("lock", id%32), lockLease(id)
	key := fmt.Sprintf("%s/%x", name, lease)
	newest := &pb.RangeRequest{
		Key: []byte(name + "/"), RangeEnd: []byte(name + "0"), SortTarget: pb.RangeRequest_CREATE, SortOrder: pb.RangeRequest_DESCEND, Limit: 3,
	}
	change := txn.If(txn.Created(key, 0), txn.Put(key, nil, lease), txn.Range(newest), txn.Put("/kvorum/locks/"+key, make([]byte, 100), lease))
	change.Failure = []txn.Op{txn.Get(key)}
	l.request(state.LeaseGrant, &pb.LeaseGrantRequest{ID: lease, TTL: 10})
	l.request(state.Txn, change)
}

func (l *recipeLoad) unlock(id int64) {
	l.request(state.LeaseRevoke, &pb.LeaseRevokeRequest{ID: lockLease(id)})
}

func (l *recipeLoad) measure() {
	l.b.ReportAllocs()
	l.b.ResetTimer()
	defer cpu(l.b)()
	l.apply()
}

func (l *recipeLoad) apply() {
	for i := range l.entries {
		outcomes, err := l.machine.Apply(l.entries[i : i+1])
		if err != nil {
			l.b.Fatal(err)
		}
		for _, o := range outcomes {
			if o.Refusal != nil || len(o.Events)+len(o.Leases) == 0 {
				l.b.Fatalf("a command has changed nothing: %+v", o)
			}
		}
		l.entries[i].Commands = nil
	}
	l.entries = nil
}
