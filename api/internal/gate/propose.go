package gate

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/fault"
	"github.com/kvorum/kvorum/internal/backend"
	"github.com/kvorum/kvorum/internal/base/pause"
	"github.com/kvorum/kvorum/state"
)

// Propose proposes a request and returns its outcome once it is committed and
// applied here. A refusal by the state is an error.
func (g *Gate) Propose(ctx context.Context, kind state.Kind, request proto.Message) (out state.Outcome, err error) {
	began := time.Now()
	g.stampDeletions(request)
	work, err := g.workOf(request)
	if err == nil {
		out, err = g.propose(ctx, state.Command{Kind: kind, Request: request}, proto.Size(request), cost(request), work)
	}
	return out, g.conclude(ctx, kind, began, &out, err)
}

// EnqueueProposal does the same without blocking: call waits in a batch. Its
// Responder then gets the outcome from OutcomeOf. The request must not be Costly, and its
// client must have its turn (MayWrite); encoded is its encoding, and by is what Permit returned.
func (g *Gate) EnqueueProposal(call Call, by state.Principal, kind state.Kind, request proto.Message, encoded []byte) error {
	b, adds := g.writes.Open(call.Context), cost(request)
	full, err := g.checkSpace(kind, adds)
	if err == nil {
		err = g.checkLeases(request)
	}
	if err != nil {
		return g.conclude(call.Context, kind, call.Began, nil, err)
	}
	c := state.Command{Kind: kind, Principal: by, Request: request, Encoded: encoded}
	command, err := g.appendCommand(b.Space(commandBytes+len(by.User)+len(encoded)), c, adds, full)
	if err != nil {
		return g.conclude(call.Context, kind, call.Began, nil, err)
	}
	call.User, call.Weight = by.User, weightOf(request, len(encoded))
	g.Client(call.Context).take(writing, call.Weight)
	if full {
		call.Request = withoutValues(request)
	} else {
		call.Reserved = adds
		call.Request = command[len(command)-len(encoded):]
	}
	b.Add(call, command)
	return nil
}

// withoutValues returns the encoding of a request without the values of its puts, for the
// logs.
func withoutValues(request proto.Message) []byte {
	short := proto.Clone(request)
	switch r := short.(type) {
	case *pb.PutRequest:
		r.Value = nil
	case *pb.TxnRequest:
		for _, op := range slices.Concat(r.Success, r.Failure) {
			if put := op.GetRequestPut(); put != nil {
				put.Value = nil
			}
		}
	}
	encoded, _ := proto.Marshal(short) // it was decoded, so this cannot fail
	return encoded
}

// OutcomeOf returns the outcome for a call of EnqueueProposal.
func (g *Gate) OutcomeOf(call *Call, kind state.Kind) (*state.Outcome, error) {
	g.reserved.Add(-call.Reserved)
	g.Client(call.Context).endWrite(call.Weight, call.Began)
	return call.Result, g.conclude(call.Context, kind, call.Began, call.Result, call.Err)
}

// treeLevelsMax is how many names the path of a written tree node may have. A write
// creates all missing directories above its node, so without a limit a small request
// writes thousands of keys.
const treeLevelsMax = 64

// nodeExists reports whether a request changes or deletes a node that exists. Versions without the
// limit, and the v3 API, may have stored deeper ones.
func (g *Gate) nodeExists(q *state.TreeRequest) bool {
	if q.Op == state.TreeCreateInOrder || !q.Valid() {
		return false
	}
	_, _, err := g.backend.View().Node(q.Path, false)
	return err == nil
}

// ProposeTree proposes a change of the v2 API's tree. The error is a
// *state.TreeError if the state refuses it.
//
// It waits for the outcome even if the client has left: until then the write counts
// against the quota.
func (g *Gate) ProposeTree(ctx context.Context, q *state.TreeRequest) (state.Outcome, error) {
	levels := strings.Count(q.Path, "/")
	if q.Op == state.TreeCreateInOrder {
		levels++
	}
	deep := levels > treeLevelsMax
	if deep && !g.nodeExists(q) {
		return state.Outcome{}, g.limited("path-levels", fault.PathTooDeep)
	}
	if !q.Valid() {
		return state.Outcome{}, fault.Malformed
	}
	if q.NoMarkers {
		if err := g.awaitSupport(ctx, (*state.View).SupportsNoMarkers); err != nil {
			return state.Outcome{}, err
		}
	}
	const fixedBytes = 40 // of the fields besides the texts
	began := time.Now()
	encoded := q.Append(make([]byte, 0, fixedBytes+len(q.Path)+len(q.Value)+len(q.PrevValue)))
	adds := treeCost(q)
	work := adds / workBytes
	if deep {
		work = pathCost(q.Path) / workBytes // also a deletion may write the directories above its node
	}
	if q.Refresh {
		work += g.rewriteWork()
	}
	c := state.Command{Kind: state.Tree, Encoded: encoded}
	out, err := g.propose(context.WithoutCancel(ctx), c, len(encoded), adds, work)
	err = g.conclude(ctx, state.Tree, began, &out, err)
	if out.TreeError != nil {
		err = out.TreeError
	}
	return out, err
}

// Configure proposes a change of the members. No alarm prevents it, since it may be
// what ends the alarm.
func (g *Gate) Configure(ctx context.Context, kind state.Kind, request proto.Message, change backend.Change) (state.Outcome, error) {
	began := time.Now()
	c := state.Command{Kind: kind, Request: request}
	if err := g.permit(ctx, &c); err != nil {
		return state.Outcome{}, err
	}
	if err := g.awaitFormat(ctx, kind); err != nil {
		return state.Outcome{}, err
	}
	command, err := c.Append(nil)
	if err != nil {
		return state.Outcome{}, err
	}
	out, err := g.backend.Configure(ctx, command, change)
	return out, g.conclude(ctx, kind, began, &out, err)
}

// propose proposes a command whose request takes size bytes, and which adds some
// bytes to the disk and causes some work.
func (g *Gate) propose(ctx context.Context, c state.Command, size int, adds, work int64) (state.Outcome, error) {
	// The turn comes first: the other checks may be outdated after the wait.
	waited := false
	if takesTurns(c.Kind) {
		client, weight := g.Client(ctx), weightOf(c.Request, size)+min(work*keyWeight, visitsWeightMax)
		var err error
		if waited, err = g.awaitWrite(ctx, client, weight); err != nil {
			return state.Outcome{}, err
		}
		defer client.endWrite(weight, time.Now())
	}
	full, err := g.checkSpace(c.Kind, adds)
	if err != nil {
		return state.Outcome{}, err
	}
	if err := g.permit(ctx, &c); err != nil {
		return state.Outcome{}, err
	}
	if err := g.checkQuota(ctx, c); err != nil {
		return state.Outcome{}, err
	}
	if err := g.checkLeases(c.Request); err != nil {
		return state.Outcome{}, err
	}
	if err := g.awaitFormat(ctx, c.Kind); err != nil {
		return state.Outcome{}, err
	}
	command, err := g.appendCommand(make([]byte, 0, commandBytes+len(c.Principal.User)+size), c, adds, full)
	if err != nil {
		return state.Outcome{}, err
	}
	if !full {
		defer g.reserved.Add(-adds)
	}
	if work > 0 {
		done, err := g.startWork(ctx, work)
		if err != nil {
			return state.Outcome{}, err
		}
		defer done()
	}
	release, err := g.reserveWrite(ctx, c.Request)
	if err != nil {
		return state.Outcome{}, err
	}
	if release != nil {
		defer release()
	}
	if work > 0 || waited || release != nil {
		// It counts until it is applied. Otherwise a client that cancels could fill the log.
		ctx = context.WithoutCancel(ctx)
	}
	return g.backend.Propose(ctx, command)
}

// formatInterval is the time between looks at the format.
const formatInterval = 20 * time.Millisecond

// awaitFormat returns once the state supports a kind of command. A new cluster has the
// first format, and raises it as soon as all members have answered.
func (g *Gate) awaitFormat(ctx context.Context, kind state.Kind) error {
	return g.awaitSupport(ctx, func(v *state.View) bool { return v.Supports(kind) })
}

// awaitSupport is awaitFormat for any check of the format.
func (g *Gate) awaitSupport(ctx context.Context, supports func(*state.View) bool) error {
	supported := func() bool { return supports(g.backend.View()) }
	// Clients wait for less than the whole timeout.
	if pause.Until(ctx, formatInterval, g.options.Timeout/2, supported) {
		return nil
	}
	return cmp.Or(ctx.Err(), error(fault.MembersTooOld))
}

// commandBytes is the size of a client's command without its user and its request, at
// most.
const commandBytes = 16

// appendCommand appends a command, and reserves the bytes that it adds to the disk.
//
// If the disk is full, it appends the command that raises an alarm in all members
// instead, and reserves nothing. Members do not fill up at the same moment, and one
// that could not apply what the others apply would have to be rebuilt.
func (g *Gate) appendCommand(dst []byte, c state.Command, adds int64, full bool) ([]byte, error) {
	if full && g.backend.Status().Replica {
		return dst, fault.NoSpace // a read replica must not stop the writes of the whole cluster
	}
	if full {
		c = state.Command{Kind: state.Alarm, Principal: state.Cluster, Request: &pb.AlarmRequest{
			Action:   pb.AlarmRequest_ACTIVATE,
			MemberID: uint64(g.backend.Status().Member),
			Alarm:    pb.AlarmType_NOSPACE,
		}}
	}
	before := len(dst)
	dst, err := c.Append(dst)
	switch {
	case err != nil:
		return dst, err
	case len(dst)-before > g.options.RequestBytesMax:
		return dst, fault.RequestTooLarge
	case !full:
		g.reserved.Add(adds)
	}
	return dst, nil
}

// Permit returns the principal of a command, or its refusal as of the present view. It
// does not block, so a refusal has to be confirmed.
//
// The rights are checked again when the command is applied, since they may change until
// then. This check keeps commands out of the log that would be refused. The only exception
// are commands of kinds that are CheckedOnce.
func (g *Gate) Permit(ctx context.Context, c state.Command, now time.Time) (state.Principal, error) {
	p, access, err := g.identify(ctx, g.backend.View(), now)
	if err == nil {
		err = access.Command(c)
	}
	return p, err
}

// permit sets the principal of a command, or returns its refusal. It may wait.
func (g *Gate) permit(ctx context.Context, c *state.Command) error {
	once := c.Kind.CheckedOnce()
	if once && !byCluster(ctx) {
		// This member may not know yet that there are users, or that this one has lost its rights.
		if err := g.backend.Barrier(ctx); err != nil {
			return err
		}
	}
	return g.confirm(ctx, func() (err error) {
		if c.Principal, err = g.Permit(ctx, *c, time.Now()); err == nil && once {
			c.Principal = c.Principal.Checked()
		}
		return err
	})
}

// conclude counts a proposal and returns its error, or the reason why it was refused.
// out may be nil if there is an error.
func (g *Gate) conclude(ctx context.Context, kind state.Kind, began time.Time, out *state.Outcome, err error) error {
	if err == nil {
		if out.Refusal != nil {
			err = out.Refusal
		} else if _, raised := out.Response.(*pb.AlarmResponse); raised && kind != state.Alarm {
			err = fault.NoSpace // see appendCommand
		}
	}
	seconds := g.Observe(kind, began, err)
	switch kind {
	case state.Put, state.DeleteRange, state.Txn, state.Tree:
		if err == nil {
			g.metrics.writeSeconds.Observe(seconds)
			name := requestName(kind)
			if kind == state.Tree {
				name = "v2 write" // it has no label of its own in etcd's metrics
			}
			user := func() string { return g.Client(ctx).User }
			g.options.Latency.WroteAs(user, name, uint64(out.Index), began, time.Duration(seconds*float64(time.Second)))
		}
	}
	return err
}

// putCost is what a put takes on disk besides its key and value, at most.
const putCost = 256

// leaseCost is what a lease takes on disk, at most.
const leaseCost = 64

// cost returns how many bytes a request adds to the disk at most: of a transaction,
// in the more expensive branch.
func cost(request any) int64 {
	switch r := request.(type) {
	case *pb.PutRequest:
		return putCost + int64(len(r.Key)+len(r.Value))
	case *pb.LeaseGrantRequest:
		return leaseCost
	case *pb.TxnRequest:
		branch := func(ops []*pb.RequestOp) (sum int64) {
			for _, op := range ops {
				switch r := op.GetRequest().(type) {
				case *pb.RequestOp_RequestPut:
					sum += cost(r.RequestPut)
				case *pb.RequestOp_RequestTxn:
					sum += cost(r.RequestTxn)
				}
			}
			return sum
		}
		return max(branch(r.Success), branch(r.Failure))
	}
	return 0
}

// treeCost returns the same of a change of the tree, which may create all
// directories above its node. A removal costs nothing.
func treeCost(q *state.TreeRequest) int64 {
	switch q.Op {
	case state.TreeDelete, state.TreeCompareAndDelete, state.TreeExpire:
		return 0
	}
	return pathCost(q.Path) + putCost + int64(len(q.Path)+len(q.Value))
}

// pathCost returns what the directories above a node take on disk, at most.
func pathCost(path string) (sum int64) {
	for i := range len(path) {
		if path[i] == '/' {
			sum += putCost + int64(i)
		}
	}
	return sum
}

// checkSpace refuses what the alarms of the cluster forbid, and reports whether a
// command that adds some bytes would exceed the quota. Reads, deletions and
// compactions are always admitted, since they end the alarm.
func (g *Gate) checkSpace(kind state.Kind, adds int64) (full bool, err error) {
	if kind == state.Alarm || kind == state.MemberUpdate {
		return false, nil
	}
	view := g.backend.View()
	// A cluster that follows already refuses writes when it applies them: this member may not
	// know yet that it was promoted.
	if g.options.Follow != "" && view.Follow().Source == "" && view.Empty() {
		return false, fault.ReadOnly(g.options.Follow) // it begins to follow as soon as there is a leader
	}
	if view.Alarmed(pb.AlarmType_CORRUPT) && slices.ContainsFunc(g.Alarms(), func(a *pb.AlarmMember) bool { return a.Alarm == pb.AlarmType_CORRUPT }) {
		return false, fault.Corrupt
	}
	if adds == 0 {
		return false, nil
	}
	if view.Alarmed(pb.AlarmType_NOSPACE) {
		return false, fault.NoSpace
	}
	quota := g.Limits().QuotaBytes
	if quota < 0 {
		return false, nil
	}
	total, _ := g.backend.Size()
	if total+adds >= quota {
		return true, nil
	}
	// The writes under way may turn out smaller than what is reserved for them,
	// so this is no reason for an alarm.
	if total+adds+g.reserved.Load() >= quota {
		return false, g.limited("quota-under-way", fault.TooManyRequests)
	}
	return false, nil
}

// limited counts a request that a limit refuses.
func (g *Gate) limited(limit string, f *fault.Fault) error {
	g.metrics.limited.With(limit).Inc()
	return f
}
