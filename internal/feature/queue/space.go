package queue

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/dustin/go-humanize"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/queue/queueplan"
	"github.com/kvorum/kvorum/internal/system/wake"
)

// Each job stays in the history of the store until that is compacted, which by default is never. A full store
// would reject the writes of all its other users too, so queues stop earlier.
const (
	warnPercent   = 50 // percentage of the store's quota
	rejectPercent = 80

	// uncompactedJobsMax is the number of jobs from which a store that was never compacted causes a warning.
	uncompactedJobsMax = 10_000
)

const compactAdvice = "finished jobs stay in the history until it is compacted; " +
	"start the members with --auto-compaction-retention=1h, or with a larger --quota-backend-bytes"

// usage is the size of the store and its quota, both 0 if they are unknown.
type usage struct{ used, quota int64 }

func usageOf(ctx context.Context, s kvstore.Store) usage {
	r, _ := pb.NewMaintenanceClient(s.Conn).Status(ctx, &pb.StatusRequest{})
	return usage{r.GetDbSize(), r.GetDbSizeQuota()}
}

func (u usage) reaches(percent int64) bool { return u.quota > 0 && u.used >= u.quota/100*percent }

// explain returns the text of both the warning and the rejection.
func (u usage) explain() string {
	return fmt.Sprintf("the store uses %s of its quota of %s, and queues accept no jobs above %d %%: %s",
		humanize.IBytes(uint64(u.used)), humanize.IBytes(uint64(u.quota)), rejectPercent, compactAdvice)
}

// space caches the usage for puts.
type space struct {
	mu    wake.LongMutex
	usage usage
	read  time.Time
}

// check returns an error if the store is too full for more jobs.
func (p *space) check(ctx context.Context, s kvstore.Store) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.read) > 100*time.Millisecond {
		p.usage, p.read = usageOf(ctx, s), time.Now()
	}
	if !p.usage.reaches(rejectPercent) {
		return nil
	}
	return kvstore.Errorf(http.StatusInsufficientStorage, "%s", p.usage.explain())
}

// warning returns a text if queues that have had a number of jobs are going to fill the store.
func warning(ctx context.Context, s kvstore.Store, k queueplan.Keys, jobs int64) string {
	if u := usageOf(ctx, s); u.reaches(warnPercent) {
		return u.explain()
	}
	if jobs < uncompactedJobsMax {
		return ""
	}
	_, err := s.KV.Range(ctx, &pb.RangeRequest{Key: []byte(k.Last()), Revision: 1})
	if err != nil { // usually because the revision is compacted
		return ""
	}
	return fmt.Sprintf("the store has never been compacted, and queues have had %d jobs: %s", jobs, compactAdvice)
}
