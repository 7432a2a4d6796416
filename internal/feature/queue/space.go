package queue

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/dustin/go-humanize"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/protocol/keyspace"
	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/system/wake"
)

// Each job stays in the history of the store until that is compacted. A full store would reject the writes of all its other users
// too, so queues stop earlier, at keyspace.JobsPercent of its quota.
const (
	warnPercent = 75 // a leader compacts old history before that, unless it is etcd or was told not to

	// compactionWait is how long jobs wait at the limit before they are rejected. A burst may have preceded that compaction.
	compactionWait = 3 * time.Second

	usageAgeMax = 100 * time.Millisecond
)

const compactAdvice = "finished jobs stay in the history for five minutes, or without --auto-compaction-when-full until it is " +
	"compacted; delete keys, or raise --quota-backend-bytes"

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
		humanize.IBytes(uint64(u.used)), humanize.IBytes(uint64(u.quota)), keyspace.JobsPercent, compactAdvice)
}

// space caches the usage for puts.
type space struct {
	mu    wake.LongMutex
	usage usage
	read  time.Time
	since time.Time // when the store was first seen at the limit; zero if it is below
}

// check returns an error if the store is too full for more jobs.
func (p *space) check(ctx context.Context, s kvstore.Store) error {
	for {
		u, since := p.current(ctx, s)
		switch {
		case since.IsZero():
			return nil
		case time.Since(since) >= compactionWait || !pause.For(ctx, usageAgeMax):
			return kvstore.Errorf(http.StatusInsufficientStorage, "%s", u.explain())
		}
	}
}

func (p *space) current(ctx context.Context, s kvstore.Store) (_ usage, since time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if age := time.Since(p.read); age >= usageAgeMax {
		p.usage, p.read = usageOf(ctx, s), time.Now()
		switch {
		case !p.usage.reaches(keyspace.JobsPercent):
			p.since = time.Time{}
		case p.since.IsZero() || age > time.Minute: // the store may have been below the limit meanwhile
			p.since = p.read
		}
	}
	return p.usage, p.since
}

// warning returns a text if queues are about to reject jobs.
func warning(ctx context.Context, s kvstore.Store) string {
	if u := usageOf(ctx, s); u.reaches(warnPercent) {
		return u.explain()
	}
	return ""
}
