package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// The time that is added to each sync: as on a network disk, and on a degraded one.
const normalSync, slowSync = 2 * time.Millisecond, 30 * time.Millisecond

// slowDisk measures steady puts while the leader's disk is much slower than the others.
func slowDisk(o options) *section {
	turn := func(ctx context.Context, h *target) ([]measure, error) {
		all := h.all()
		slow := all[slices.IndexFunc(all, func(s *server) bool { return s.number == 0 })]
		if err := slow.lead(ctx, all); err != nil {
			return nil, fmt.Errorf("transfer leadership: %w", err)
		}
		r, err := h.runSteadily(ctx, putRequest)
		if err != nil {
			return nil, err
		}
		name := fmt.Sprintf("put at %g/s with a slow disk, ", o.rate)
		failed := measure{name: name + "failed", unit: failures, value: float64(r.failed)}
		return append(latencyMeasures(name, &r.latency), failed), slow.checkSlow(ctx)
	}
	return &section{
		Name: "slow-disk", in: manualGroup, members: 3, mutual: true, repeated: true,
		What:     "three members, the leader with a slow disk",
		wrappers: [][]string{delaySyncs(slowSync), delaySyncs(normalSync), delaySyncs(normalSync)},
		prepare:  storeKeys, steps: []step{turn},
	}
}

// delaySyncs returns a command that runs a program with slower syncs. The program keeps the process ID, and its other
// system calls are not traced.
func delaySyncs(delay time.Duration) []string {
	const calls = "fsync,fdatasync"
	return []string{
		"strace", "--daemonize", "--follow-forks", "--seccomp-bpf", "-qq", "--output=" + os.DevNull,
		"--trace=" + calls, fmt.Sprintf("--inject=%s:delay_exit=%d", calls, delay.Microseconds()),
	}
}

// lead makes s the leader of all members.
func (s *server) lead(ctx context.Context, all []*server) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	return s.poll(ctx, 100*time.Millisecond, func() error {
		current, err := leader(ctx, all)
		if err != nil || current == s {
			return err
		}
		return current.asRoot(ctx, func(c *clientv3.Client) error {
			status, err := c.Status(ctx, s.url(s.client))
			if err == nil {
				_, err = c.MoveLeader(ctx, status.Header.MemberId)
			}
			return err
		})
	})
}

// checkSlow returns an error if the member's log escapes the delay, as it would with O_DSYNC.
func (s *server) checkSlow(ctx context.Context) error {
	const histogram = "etcd_disk_wal_fsync_duration_seconds"
	seconds, errSum := s.metric(ctx, histogram+"_sum")
	count, errCount := s.metric(ctx, histogram+"_count")
	if err := errors.Join(errSum, errCount); err != nil {
		return err
	}
	if count == 0 || seconds/count < slowSync.Seconds()/2 {
		return fmt.Errorf("the delay has no effect: %.0f syncs of the log took %.3f s", count, seconds)
	}
	return nil
}
