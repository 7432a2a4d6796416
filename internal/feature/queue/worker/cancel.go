package worker

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/connect/cluster"
	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/queue"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
)

// ErrTaken is the error of Cancel for a job that is claimed or dead.
var ErrTaken = errors.New("the job is claimed or dead")

// Cancel deletes a waiting or delayed job, and reports whether the job existed. It retries for at most the time limit.
//
// All attempts have the same request ID, so a repetition usually gets the outcome of the first. But etcd ignores IDs, and a cutover
// forgets them. A refusal that follows an attempt without an outcome therefore proves nothing, and Cancel reports it as uncertain.
func Cancel(ctx context.Context, conn *cluster.Conn, name string, id int64, limit time.Duration) (bool, error) {
	ctx, cancel := context.WithTimeout(metadata.AppendToOutgoingContext(failover.PreferLeader(ctx), requestid.Header, requestid.New()), limit)
	defer cancel()
	isUncertain := false
	_, err := repeat(ctx, func() error {
		err := queue.Cancel(ctx, conn.Store, name, id)
		isUncertain = isUncertain || (failover.Transient(err) && !failover.Misdirected(err))
		return err
	})
	refusal, isRefused := errors.AsType[*kvstore.Error](err)
	switch {
	case err != nil && isUncertain:
		return false, fmt.Errorf("the job may have been canceled: %w", err)
	case isRefused && refusal.Status == http.StatusNotFound:
		return false, nil
	case isRefused && refusal.Status == http.StatusConflict:
		return false, fmt.Errorf("%w: %w", ErrTaken, err)
	}
	return err == nil, err
}
