package kube

import (
	"cmp"
	"fmt"
	"math"
	"math/rand/v2"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/monitoring/histogram"
	"github.com/kvorum/kvorum/internal/testenv/load"
)

// traffic is the requests of one API server for one resource. They have their own connection, so one goroutine runs
// all callers, and they need no lock. An object has at most one request in flight, so every comparison must succeed.
type traffic struct {
	*resource
	step    *step
	cache   *cache // of this API server
	rate    float64
	objects []object // this API server's share; none for events
	leases  []int64  // for events

	began   time.Time
	next    int       // in objects: the next to begin a cycle
	waiting []*object // in a cycle, between two requests

	writes, gets histogram.Histogram
	revisions    []int64 // of the writes
	wrong        error   // the first incorrect response
}

// send sends the requests that are due within the duration, and returns the first failure.
func (t *traffic) send(duration time.Duration) error {
	o := t.cache.member
	o.Streams, o.Rate, o.Requests = t.callers(), t.rate, int64(math.Ceil(t.rate*duration.Seconds()))
	result, err := load.Run(t.step, t, o)
	if err != nil {
		return err
	}
	return result.FirstError
}

// callers returns how many requests may be in flight. At least one object is always free to begin a cycle.
func (t *traffic) callers() int {
	const most = 1000
	if t.perNode == 0 {
		return most
	}
	return min(most, (len(t.objects)+1)/2)
}

// pick returns the object of the next request.
func (t *traffic) pick(turn uint64) *object {
	if t.perNode == 0 {
		// The lease makes the name unique among API servers and runs.
		return &object{number: int(turn), suffix: t.leases[turn/eventsPerLease]}
	}
	// Several cycles overlap, so that the requests for an object are not consecutive.
	if overlap := min(16, len(t.objects)/4); len(t.waiting) > overlap {
		o := t.waiting[0]
		t.waiting = t.waiting[1:]
		return o
	}
	for range t.objects {
		o := &t.objects[t.next]
		t.next = (t.next + 1) % len(t.objects)
		if !o.busy {
			o.busy = true
			return o
		}
	}
	panic("kube: more objects are in a cycle than there are callers")
}

func (t *traffic) Caller(int, int, *rand.Rand) load.Caller { return &caller{traffic: t} }

type caller struct {
	*traffic
	object *object // of the request in flight
	due    time.Time
	cached bool // it is a get that the cache serves
}

func (c *caller) Request(message []byte, turn uint64) (load.Method, []byte) {
	if turn == 0 {
		c.began = time.Now()
	}
	c.due = c.began.Add(time.Duration(float64(turn) / c.rate * float64(time.Second)))
	// After a failure Check is not called. The object's state is then unknown, and the step is lost.
	if c.object != nil {
		c.step.abort(errFailed)
	} else {
		c.object = c.pick(turn)
	}
	method, request := c.request(turn)
	message, err := proto.MarshalOptions{}.MarshalAppend(message, request)
	if err != nil {
		panic(err) // all fields are valid
	}
	return method, message
}

// request returns what kube-apiserver sends for the object's next verb.
func (c *caller) request(turn uint64) (load.Method, proto.Message) {
	o, key := c.object, []byte(c.key(c.object))
	read := &pb.RangeRequest{Key: key}
	txn := &pb.TxnRequest{
		Compare: []*pb.Compare{{
			Key: key, Target: pb.Compare_MOD, TargetUnion: &pb.Compare_ModRevision{ModRevision: o.revision},
		}},
		Success: []*pb.RequestOp{{}},
	}
	verb := c.cycle[o.stage]
	switch verb {
	case get:
		c.cached = c.step.model.getsFromCache() && c.cache.ready()
		if c.cached {
			read.Key = []byte(c.prefix) // only for the revision
		}
		return load.KVRange, read
	case remove:
		txn.Success[0].Request = &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: key}}
	default:
		put := &pb.PutRequest{Key: key, Value: c.step.model.value(c.resource)}
		if c.perNode == 0 {
			put.Lease = c.leases[turn/eventsPerLease]
		}
		txn.Success[0].Request = &pb.RequestOp_RequestPut{RequestPut: put}
	}
	if verb != create && !c.step.model.getsFromCache() {
		txn.Failure = []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: read}}}
	}
	return load.KVTxn, txn
}

func (c *caller) Check(message []byte) error {
	o, took := c.object, time.Since(c.due)
	var err error
	if c.cycle[o.stage] == get {
		c.gets.Add(took)
		err = c.checkGet(message)
	} else {
		c.writes.Add(took)
		c.step.wrote(took)
		err = c.checkWrite(message)
	}
	if err != nil {
		if !c.step.aborted() { // otherwise this may be the repetition of a failed write
			c.wrong = cmp.Or(c.wrong, err)
		}
		return err
	}
	c.object = nil
	if o.stage = (o.stage + 1) % len(c.cycle); o.stage == 0 {
		o.busy = false
	} else {
		c.waiting = append(c.waiting, o)
	}
	return nil
}

func (c *caller) checkGet(message []byte) error {
	var response pb.RangeResponse
	if err := proto.Unmarshal(message, &response); err != nil {
		return err
	}
	if c.cached {
		revision := response.GetHeader().GetRevision()
		if revision < c.object.revision {
			return fmt.Errorf("a get returned revision %d after a write at %d", revision, c.object.revision)
		}
		c.cache.read(revision, c.due)
		return nil
	}
	if kvs := response.Kvs; len(kvs) != 1 || kvs[0].ModRevision != c.object.revision || len(kvs[0].Value) != c.bytes {
		return fmt.Errorf("get of %s did not return revision %d", c.key(c.object), c.object.revision)
	}
	return nil
}

func (c *caller) checkWrite(message []byte) error {
	var response pb.TxnResponse
	if err := proto.Unmarshal(message, &response); err != nil {
		return err
	}
	o := c.object
	if !response.Succeeded {
		return fmt.Errorf("%s is not at revision %d, where the last write left it", c.key(o), o.revision)
	}
	o.revision = response.GetHeader().GetRevision()
	c.revisions = append(c.revisions, o.revision)
	if c.cycle[o.stage] == remove {
		o.suffix, o.revision = o.revision, 0
	}
	return nil
}
