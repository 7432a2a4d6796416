package gate

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/protocol/fault"
)

// A limit is a reason to reject a request. Clients match on etcd's error texts, which several limits share, so the
// metrics and the log name the limit instead.
type limit struct {
	name   string // the value of the label "limit", as in docs/reference/limits.md
	fault  *fault.Fault
	remedy string
}

// allLimits contains the limits below.
var allLimits []*limit

func newLimit(name string, f *fault.Fault, remedy string) *limit {
	l := &limit{name, f, remedy}
	allLimits = append(allLimits, l)
	return l
}

var (
	waitingRequests = newLimit("waiting-requests", fault.TooManyRequests, "raise --max-waiting-requests or --max-waiting-bytes")
	fairWindow      = newLimit("fair-turns", fault.Timeout, "send fewer writes at a time; kvorum top shows the client")
	requestMemory   = newLimit("request-memory", fault.TooMuchMemory, "raise --max-request-memory")
	leaseMemory     = newLimit("request-memory", fault.LeaseTooLarge, "raise --max-request-memory, or use several leases")
	transactionCost = newLimit("transaction-cost", fault.TxnTooCostly, "split the transaction")
	pendingWork     = newLimit("transaction-cost", fault.TooManyRequests, "send fewer large transactions at a time")
	pathLevels      = newLimit("path-levels", fault.PathTooDeep, "use a shorter path")
	quotaUnderWay   = newLimit("quota-under-way", fault.TooManyRequests, "free space, or raise --quota-backend-bytes")
	prefixQuota     = newLimit("prefix-quota", fault.NoSpace, "see kvorum quota list")
	leaseQuota      = newLimit("lease-quota", fault.LeaseQuota, "see kvorum quota list")
	watcherQuota    = newLimit("watcher-quota", fault.WatcherQuota, "see kvorum quota list")
)

// rejectionLogInterval is the minimum time between two log lines about one limit.
const rejectionLogInterval = time.Minute

// Limiter holds the limits that the parts of a gate share, and reports the requests that a limit rejects.
type Limiter struct {
	// Immutable.
	timeout    time.Duration
	log        *slog.Logger
	rejections map[*limit]*rejections

	requests atomic.Pointer[config.Requests] // replaced by a reload
}

type rejections struct {
	count  *metric.Counter
	logged atomic.Pointer[time.Time] // when the last line was logged; nil: never
}

func newLimiter(o Options) *Limiter {
	l := &Limiter{timeout: o.Timeout, log: o.Logger, rejections: map[*limit]*rejections{}}
	counters := o.Metrics.Counters("kvorum_limited_requests_total", "Requests rejected by a limit, by limit name; see docs/reference/limits.md.", "limit")
	for _, one := range allLimits {
		l.rejections[one] = &rejections{count: counters.With(one.name)}
	}
	l.SetRequests(o.Requests)
	return l
}

// Requests returns the settings in effect. The caller must not modify them.
func (l *Limiter) Requests() *config.Requests { return l.requests.Load() }

// SetRequests replaces the settings for later requests.
func (l *Limiter) SetRequests(r config.Requests) { l.requests.Store(&r) }

// Limited returns ctx with the time limit of requests, for those that wait for
// something other than the Backend, which has the limit built in.
func (l *Limiter) Limited(ctx context.Context) (context.Context, context.CancelFunc) {
	if end, ok := ctx.Deadline(); ok && time.Until(end) < l.timeout {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, l.timeout)
}

// reject reports a request that exceeds a limit, and returns its error.
func (l *Limiter) reject(exceeded *limit) error {
	r, now := l.rejections[exceeded], time.Now()
	r.count.Inc()
	last := r.logged.Load()
	if last == nil || now.Sub(*last) >= rejectionLogInterval {
		logged := now // copying here keeps now off the heap on the other paths
		if r.logged.CompareAndSwap(last, &logged) {
			l.log.Warn("a limit has rejected a request",
				"limit", exceeded.name, "error", exceeded.fault.Text, "remedy", exceeded.remedy)
		}
	}
	return exceeded.fault
}

// fromBackend returns an error of the Backend, after reporting it if too many requests wait there.
func (l *Limiter) fromBackend(err error) error {
	if err != nil && errors.Is(err, waitingRequests.fault) {
		_ = l.reject(waitingRequests)
	}
	return err
}
