package gate

import (
	"cmp"
	"context"
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/feature/queue/queueplan"
	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// A Write is a command on its way through the checks.
//
// Most writes pass all checks at once, on the goroutine that reads their connection. That goroutine must not block, so
// there a check that would wait or reject only returns an error, and takes and counts nothing. The call then gets a
// goroutine of its own, and goes through the same checks with mayWait.
type Write struct {
	command state.Command
	size    int    // the bytes of the encoded request
	sent    []byte // the request as the client has sent it; nil if the command must not get the ID of the call
	began   time.Time
	client  *Client // nil until a check needs it
	mayWait bool

	prelude   *prelude // nil: none
	isPrelude bool

	parts  []part // if not nil, they are proposed instead of command
	isPart bool
	index  int // of a part

	view     *state.View // the view on which estimate is based
	estimate state.Estimate
	work     int64 // see workMax
	weight   int64 // its share of the client's window: see writeWindow

	waited bool // it has waited for room in its client's window
	full   bool // the storage quota is exhausted, so an alarm is proposed instead

	// What a write with mayWait holds until release.
	held struct {
		entered   time.Time // when it entered its client's window; zero if it has not
		diskBytes int64
		work      int64
		memory    func() // releases the reserved memory; nil if there is none
	}
}

// User returns the user of a write that was admitted, or "".
func (w *Write) User() string { return w.command.Principal.User }

// errMustWait is the result of a check that could go on only by waiting. No client receives it.
var errMustWait = errors.New("gate: the write must wait")

// admit is the list of checks for writes. It is not a slice of functions, because w would then be allocated.
func (ws *Writes) admit(ctx context.Context, w *Write) error {
	if err := ws.checkCost(w); err != nil {
		return err
	}
	// The window comes before the other checks, which may be outdated after the wait.
	if err := ws.awaitWindow(ctx, w); err != nil {
		return err
	}
	if err := ws.checkSpace(ctx, w); err != nil {
		return err
	}
	if err := ws.permit(ctx, w); err != nil {
		return err
	}
	ws.updateEstimate(w)
	if err := ws.checkQuota(ctx, w); err != nil {
		return err
	}
	if w.estimate.OverfillsLease {
		return ws.reject(w, leaseMemory)
	}
	if err := ws.awaitFormat(ctx, w); err != nil {
		return err
	}
	if w.command.HeaderBytes()+w.size > ws.requestBytesMax && !w.full {
		return fault.RequestTooLarge
	}
	if err := ws.ids.identify(ctx, w); err != nil { // an ID does not count towards the size limit
		return err
	}
	ws.reserveSpace(w)
	if err := ws.awaitWork(ctx, w); err != nil {
		return err
	}
	return ws.awaitMemory(ctx, w)
}

// release returns what admit has taken for a write with mayWait.
func (ws *Writes) release(w *Write) {
	if w.held.memory != nil {
		w.held.memory()
	}
	if w.held.work > 0 {
		ws.work.Release(w.held.work)
	}
	ws.space.reserved.Add(-w.held.diskBytes)
	if !w.held.entered.IsZero() {
		w.client.endWrite(w.weight, w.held.entered)
	}
}

// reject returns the error of a write that exceeds a limit. Only the last attempt is reported.
func (ws *Writes) reject(w *Write, exceeded *limit) error {
	if !w.mayWait || w.isPrelude {
		return exceeded.fault
	}
	return ws.limiter.reject(exceeded)
}

func (ws *Writes) estimate(w *Write) {
	w.view = ws.backend.View()
	w.estimate = w.view.Estimate(w.command, ws.memory.requestMax)
}

// updateEstimate repeats the estimate of a write that has waited for long, or if the quotas have changed.
func (ws *Writes) updateEstimate(w *Write) {
	if w.waited || (w.mayWait && !ws.backend.View().SameUsers(w.view)) {
		ws.estimate(w)
	}
}

// Some small writes are expensive to apply: a transaction may compare all keys, a put may write a large value again
// without sending it, and a v2 write may create many directories with long names. A limit for each of them is not
// enough, since the log accepts thousands of small commands at once. Therefore the work of all expensive writes in
// progress is limited, and further ones wait.
const (
	// workMax is how many keys the writes in progress may visit.
	workMax = 2 * state.TxnKeysMax

	// workBytes is how many bytes that are written without being sent count as one key.
	workBytes = 512
)

// checkCost sets the work and the weight of a write. It rejects a transaction that Apply would refuse as too costly.
func (ws *Writes) checkCost(w *Write) error {
	// An earlier write in progress may make a stored value as large as a request can be.
	rewriteWork := 1 + int64(ws.requestBytesMax)/workBytes
	w.work = int64(w.estimate.Rewrites)*rewriteWork + w.estimate.UnsentBytes/workBytes
	if txn, ok := w.command.Request.(*pb.TxnRequest); ok && w.estimate.Large {
		if !w.mayWait {
			return errMustWait
		}
		cost, err := w.view.TxnCost(txn)
		if err != nil {
			return ws.reject(w, transactionCost)
		}
		w.work += int64(cost.Keys)
	}
	w.weight = int64(w.size+w.estimate.Operations*operationWeight) + min(w.work*keyWeight, visitsWeightMax)
	return nil
}

// awaitWindow waits for room in the window of the write's client, within the request timeout.
func (ws *Writes) awaitWindow(ctx context.Context, w *Write) error {
	if class := w.command.Kind.Class(); class != state.ChangesKeys && class != state.ChangesLeases {
		return nil
	}
	if w.isPrelude {
		return nil // it would wait for its own write
	}
	if !w.mayWait {
		if !w.client.hasRoom(writing, w.weight, w.began) {
			return errMustWait
		}
		return nil
	}
	now := time.Now()
	w.client = ws.clients.Of(ctx)
	w.client.Competes(now)
	if w.client.hasRoom(writing, w.weight, now) {
		w.client.take(writing, w.weight)
		w.held.entered = now
		return nil
	}
	limited, cancel := ws.limiter.Limited(ctx)
	defer cancel()
	if err := w.client.await(limited, writing, w.weight); err != nil {
		if ctx.Err() != nil {
			return err
		}
		return ws.reject(w, fairWindow)
	}
	w.waited, w.held.entered = true, time.Now()
	return nil
}

// checkSpace rejects a write that an alarm forbids, and compares it with the free disk space and the storage quota.
func (ws *Writes) checkSpace(ctx context.Context, w *Write) error {
	if w.command.Kind.Class() == state.Repairs {
		return nil
	}
	adds := w.estimate.DiskBytes
	if err := ws.space.checkAlarms(adds); err != nil {
		return err
	}
	switch ws.space.diskRoomFor(adds) {
	case reservedRoom:
		return ws.reject(w, quotaUnderWay)
	case noRoom:
		return fault.NoSpace
	}
	quota := ws.limiter.Requests().Quota()
	room := ws.space.roomFor(adds, quota)
	if room == noRoom && w.mayWait {
		ws.space.awaitCompaction(ctx, adds, quota, ws.limiter.timeout/2)
		if err := ctx.Err(); err != nil {
			return err
		}
		room = ws.space.roomFor(adds, quota)
	}
	switch room {
	case reservedRoom:
		return ws.reject(w, quotaUnderWay)
	case noRoom:
		if !w.mayWait {
			return errMustWait
		}
		if ws.backend.Status().Replica {
			return fault.NoSpace // a read replica must not stop the writes of the whole cluster
		}
		w.full = true
	}
	return nil
}

func (ws *Writes) reserveSpace(w *Write) {
	if w.mayWait && !w.full {
		w.held.diskBytes = w.estimate.DiskBytes
		ws.space.reserved.Add(w.held.diskBytes)
	}
}

// permit sets the principal of a write, or returns its refusal.
func (ws *Writes) permit(ctx context.Context, w *Write) (err error) {
	switch {
	case w.mayWait:
		return ws.auth.permit(ctx, &w.command)
	case w.command.Kind.CheckedOnce():
		return errMustWait
	}
	w.command.Principal, err = ws.auth.permitNow(ctx, w.command, w.began)
	return err
}

// checkQuota rejects a write that exceeds the quota of a prefix or a user.
func (ws *Writes) checkQuota(ctx context.Context, w *Write) error {
	if !w.estimate.MayExceedQuota {
		return nil
	}
	if !w.mayWait {
		return errMustWait
	}
	check := (*state.View).CheckQuota
	_, byWorker := rpc.Header(ctx, extension.ReserveHeader)
	byWorker = byWorker || w.command.Kind == queueplan.ClaimKind || w.command.Kind == queueplan.AdvanceKind
	if byWorker {
		check = (*state.View).CheckQuotaWithReserve
	}
	err := ws.auth.confirm(ctx, func() error { return check(ws.backend.View(), w.command) })
	total, _ := ws.backend.Size()
	if quota := ws.limiter.Requests().Quota(); err == nil && countsQueueHistory(total, quota, byWorker) {
		// Measuring the old history is expensive, so it is left out only before a refusal.
		if refusal := ws.backend.View().CheckQuotaWithHistory(w.command); refusal != nil && countsQueueHistory(ws.space.recentSize(), quota, byWorker) {
			err = refusal
		}
	}
	switch fault.Of(err) {
	case prefixQuota.fault:
		return ws.reject(w, prefixQuota)
	case leaseQuota.fault:
		return ws.reject(w, leaseQuota)
	}
	return err
}

// formatInterval is how often awaitFormat polls the format.
const formatInterval = 20 * time.Millisecond

// awaitFormat returns once the state supports the kind of a write. A kind may need a format above state.ServingFormat,
// which the leader raises as soon as all members support it.
func (ws *Writes) awaitFormat(ctx context.Context, w *Write) error {
	kind := w.command.Kind
	supported := func() bool { return ws.backend.View().Supports(kind) }
	switch {
	case supported():
		return nil
	case !w.mayWait:
		return errMustWait
	case pause.Until(ctx, formatInterval, ws.limiter.timeout/2, supported): // clients wait for less than the whole timeout
		return nil
	}
	return cmp.Or(ctx.Err(), error(fault.MembersTooOld))
}

// awaitWork waits until the work of a write fits beside that of the others, within the request timeout.
func (ws *Writes) awaitWork(ctx context.Context, w *Write) error {
	work := min(w.work, workMax)
	switch {
	case work == 0:
		return nil
	case !w.mayWait:
		return errMustWait
	case !ws.work.TryAcquire(work):
		limited, cancel := ws.limiter.Limited(ctx)
		defer cancel()
		if err := ws.work.Acquire(limited, work); err != nil {
			if ctx.Err() != nil {
				return ctx.Err()
			}
			return ws.reject(w, pendingWork)
		}
	}
	w.held.work = work
	return nil
}

// awaitMemory waits for the memory of a write. It rejects one that needs too much, unless it ends a lease.
func (ws *Writes) awaitMemory(ctx context.Context, w *Write) (err error) {
	switch {
	case !w.estimate.Large && w.estimate.Memory <= unbudgetedBytes:
	case !w.mayWait:
		err = errMustWait
	case w.estimate.Large:
		w.held.memory, err = ws.memory.Reserve(ctx, ws.backend.View(), w.command.Request)
	default:
		w.held.memory, err = ws.memory.reserve(ctx, w.estimate.Memory)
	}
	return err
}
