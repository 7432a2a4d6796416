package replica

import (
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/kvorum/kvorum/internal/system/simhook"
	"github.com/kvorum/kvorum/internal/system/wake"
)

// applyJob is work for the apply loop: entries, or a snapshot to restore.
type applyJob struct {
	message  *pb.Message
	snapshot *pb.Snapshot
}

// applyLoop owns the state machine.
func (r *Replica[R]) applyLoop(delay func(simhook.Point)) error {
	bell := r.newBell()
	defer bell.Close()
	var jobs []applyJob
	for {
		var ok bool
		if jobs, ok = r.applies.take(jobs, r.applyBell(bell)); !ok {
			return nil
		}
		delay(simhook.BeforeApply)
		if err := r.apply(jobs); err != nil {
			return err
		}
	}
}

// applyBell returns the bell unless this member is the only voter. After a bell, no thread watches the network during a
// long apply, until the monitor of the Go runtime notices that. It takes about 10 ms if the system call of recordCommit
// has woken it, but otherwise up to a tick.
func (r *Replica[R]) applyBell(bell *wake.Bell) *wake.Bell {
	if members := r.applier.at.Configuration; isOnlyVoter(members, r.o.ID) {
		return nil
	}
	return bell
}

// recordCommit records that the entries of the messages are committed, before any client can see them.
// A member that remains the only voter need not: it commits its whole log when it starts.
func (r *Replica[R]) recordCommit(messages []*pb.Message) error {
	if isOnlyVoter(r.applier.at.Configuration, r.o.ID) && !slices.ContainsFunc(messages, changesMembers) {
		return nil
	}
	entries := messages[len(messages)-1].Entries
	return r.commits.write(entries[len(entries)-1], r.Status().Recovery == Recovered)
}

func changesMembers(m *pb.Message) bool {
	return slices.ContainsFunc(m.Entries, func(e *pb.Entry) bool { return e.GetType() != pb.EntryNormal })
}

// apply does the jobs. Entries of successive jobs are applied together.
func (r *Replica[R]) apply(jobs []applyJob) error {
	for len(jobs) > 0 {
		if s := jobs[0].snapshot; s != nil {
			if err := r.applier.Restore(s); err != nil {
				return err
			}
			r.durable.Store(r.applier.at.Index)
			r.restored <- struct{}{}
			jobs = jobs[1:]
			continue
		}
		messages := r.messages[:0]
		for len(jobs) > 0 && jobs[0].message != nil {
			messages = append(messages, jobs[0].message)
			jobs = jobs[1:]
		}
		if err := r.recordCommit(messages); err != nil {
			return err
		}
		done, err := r.applier.Apply(messages, r.done[:0])
		if err != nil {
			return err
		}
		_, durable := r.machine.Applied()
		r.durable.Store(durable)
		r.enqueueAndRun(func(in *inbox[R]) { in.applied = append(in.applied, done...) })
		clear(done)
		clear(messages)
		r.done, r.messages = done, messages
	}
	return nil
}
