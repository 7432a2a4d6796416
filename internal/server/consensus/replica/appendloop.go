package replica

import (
	"context"
	"fmt"
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/kvorum/kvorum/internal/monitoring/latency"
)

// appendLoop owns the log's files. Everything that is queued becomes one write
// and one sync.
func (r *Replica[R]) appendLoop(ctx context.Context) error {
	bell := r.newBell()
	defer bell.Close()
	var jobs []*pb.Message
	for {
		var ok bool
		if jobs, ok = r.appends.take(jobs, bell); !ok {
			return nil
		}
		err := r.runLogTask()
		if err != nil {
			return err
		}
		if jobs, err = r.recordSynced(jobs); err != nil {
			return err
		}
		restores, err := r.appendToLog(jobs)
		if err != nil {
			return err
		}
		if restores {
			select {
			case <-r.restored:
			case <-ctx.Done():
				return nil // the next Open restores it
			}
		}
		if err := r.finishAppends(jobs); err != nil {
			return err
		}
	}
}

// appendToLog makes jobs durable. If they contain a snapshot, the log contains
// its mark from then on, and the apply loop restores it after everything that is
// queued there. Only the newest of several snapshots is restored.
func (r *Replica[R]) appendToLog(jobs []*pb.Message) (restores bool, err error) {
	if len(jobs) == 0 {
		return false, nil
	}
	if err := r.log.Append(jobs); err != nil {
		return false, fmt.Errorf("replica: %w", err)
	}
	r.passed(latency.Sync, jobs)
	for _, m := range slices.Backward(jobs) {
		if s := m.GetSnapshot(); !raft.IsEmptySnap(s) {
			return r.applies.put(applyJob{snapshot: s}), nil
		}
	}
	return false, nil
}

// finishAppends sends the responses to appends that are durable, and releases
// files of the log.
func (r *Replica[R]) finishAppends(jobs []*pb.Message) error {
	responses := r.responses[:0]
	for _, m := range jobs {
		for _, response := range m.Responses {
			if response.GetTo() != r.o.ID {
				responses = append(responses, response)
			}
		}
	}
	if len(responses) > 0 {
		r.o.Transport.Send(responses)
		clear(responses)
	}
	r.responses = responses
	r.enqueueAndRun(func(in *inbox[R]) { in.appended = append(in.appended, jobs...) })
	return r.releaseFiles()
}

// releaseFiles removes the files of the log that are not needed anymore. Each takes a sync, and there may be hundreds
// after a member has caught up. So it stops as soon as an append waits, and continues after that.
func (r *Replica[R]) releaseFiles() error {
	for durable := r.durable.Load(); durable != r.released; {
		removed, err := r.log.ReleaseOldest(durable)
		switch {
		case err != nil:
			return fmt.Errorf("replica: %w", err)
		case !removed:
			r.released = durable
		case !r.appends.empty():
			return nil
		}
	}
	return nil
}

// idleMarker asks the append loop to record that everything in the log is synced.
// The raft loop queues it when nothing was appended for an election timeout.
var idleMarker = new(pb.Message)

// recordSynced removes the idle markers from jobs. If nothing else is queued, the
// log records that all of it was synced: damage to its end is then not mistaken
// for a torn write.
func (r *Replica[R]) recordSynced(jobs []*pb.Message) ([]*pb.Message, error) {
	rest := slices.DeleteFunc(jobs, func(m *pb.Message) bool { return m == idleMarker })
	if len(rest) > 0 {
		return rest, nil
	}
	if err := r.log.RecordSynced(); err != nil {
		return nil, fmt.Errorf("replica: %w", err)
	}
	return rest, nil
}
