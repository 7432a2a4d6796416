//go:build process

package world

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/client"
)

const (
	standbyName   = "standby"   // a cluster of one member, which runs only during a cutover
	migratorName  = "migrator"  // its connections lead to the cluster that is about to be promoted
	stragglerName = "straggler" // its connections lead to the other cluster
)

// standbyDistance returns the least time that a packet takes to the standby. A promotion takes dozens of round trips, and G13 requires
// the redirection within the five seconds that a command waits. So the standby of a planned run is nearer.
func (s schedule) standbyDistance() time.Duration {
	if isPlanned(s) {
		return 10 * time.Millisecond
	}
	return 50 * time.Millisecond
}

// cutOver moves the deployment to a distant standby, as docs/etcd/migration.md describes. The target says whether the promotion
// is "orderly" or "forced". The members then follow that cluster with empty disks, and an orderly cutover leads back.
func cutOver(w *world, target string, length time.Duration) {
	toStandby := w.prepareCutover()
	w.checkLag()
	eraseMembers := func() (resume func()) { return w.onMembers((*machine).erase) }
	var resume func()
	if target == "forced" {
		resume = w.promoteByForce(toStandby, length)
	} else {
		resume = w.promote(toStandby, length, eraseMembers)
	}

	defer w.followStandby(toStandby, resume)()
	w.promote(nil, length, w.machines[standbyName].erase) // it stays down
}

// prepareCutover starts the standby, and returns the rules that redirect a client to it.
func (w *world) prepareCutover() (toStandby map[netip.AddrPort]netip.AddrPort) {
	toStandby = map[netip.AddrPort]netip.AddrPort{}
	for _, name := range memberNames {
		toStandby[netip.AddrPortFrom(w.machines[name].addr, clientPort)] = netip.AddrPortFrom(w.machines[standbyName].addr, clientPort)
	}
	w.machines[migratorName].Redirect(toStandby)
	w.machines[stragglerName].Redirect(nil)
	w.startStandby()
	return toStandby
}

// followStandby resumes the erased members as the standby of the promoted cluster. Those that start before end is called follow it.
func (w *world) followStandby(toStandby map[netip.AddrPort]netip.AddrPort, resume func()) (end func()) {
	w.membersFollow.Store(true)
	resume()
	w.machines[migratorName].Redirect(nil)
	w.machines[stragglerName].Redirect(toStandby)
	w.await(progress, stepTimeMax, w.checkMembers)
	return func() { w.membersFollow.Store(false) }
}

// followFlags returns the flags with which a server follows the other cluster, if it does.
func (w *world) followFlags(p *process) []string {
	source := w.machines[standbyName].url(clientPort)
	if p.name == standbyName {
		source = strings.Join(w.memberURLs(clientPort), ",")
	} else if p.name == foreignName || !w.membersFollow.Load() {
		return nil
	}
	return []string{"--follow=" + source, "--follow-user=" + rootUser + ":" + w.passwordOf(rootUser)}
}

// startStandby starts the standby, and checks that it serves no read before it has reached its source.
func (w *world) startStandby() {
	standby := w.machines[standbyName]
	connect := isolate(standby)
	standby.SetDistance(w.standbyDistance())
	if standby.current.Load() == nil {
		standby.supervise(w.runMember)
	} else {
		standby.down.Add(-1)
	}
	if w.awaitAtStandby(0, requestTimeout) == nil {
		w.broken(linearizableKeys, errors.New("the standby serves a read before its first copy"))
	}
	connect()
	w.awaitReplication()
}

// awaitAtStandby waits until the standby serves a revision.
func (w *world) awaitAtStandby(revision int64, limit time.Duration) error {
	return w.machines[migratorName].start().run(func(p *process) error {
		c := p.connect(rootUser)
		defer c.Close()
		ctx, cancel := context.WithTimeout(p.ctx, limit)
		defer cancel()
		for {
			if r, err := c.Get(ctx, keysPrefix); err != nil || r.Header.Revision >= revision {
				return err
			}
		}
	})
}

// checkReplicated returns an error unless the standby gets all writes that were acknowledged so far within a time.
func (w *world) checkReplicated(limit time.Duration) error {
	ctx, cancel := context.WithTimeout(w.ctx, requestTimeout)
	defer cancel()
	r, err := w.observer.Get(ctx, keysPrefix)
	if err != nil {
		return err
	}
	return w.awaitAtStandby(r.Header.Revision, limit)
}

func (w *world) awaitReplication() {
	w.await(progress, stepTimeMax, func() error { return w.checkReplicated(requestTimeout) })
}

// checkLag checks that a burst of new leases does not delay the replication.
func (w *world) checkLag() {
	ctx, cancel := context.WithTimeout(w.ctx, requestTimeout)
	defer cancel()
	var writes sync.WaitGroup
	for range 100 {
		writes.Go(func() {
			if lease, err := w.observer.Grant(ctx, 10); err == nil {
				_, _ = w.observer.Put(ctx, w.newName("/burst/"), "", clientv3.WithLease(lease.ID)) // a fault may strike it
			}
		})
	}
	writes.Wait()
	if err := w.checkReplicated(4 * time.Second); err != nil && w.hadOnlyCutover(recoveryTime) {
		w.broken(progress, fmt.Errorf("the standby does not keep up: %w", err))
	}
}

// hadOnlyCutover reports whether no fault besides the running cutover has been in progress for a time.
func (w *world) hadOnlyCutover(d time.Duration) bool {
	return w.inProgress.Load() == 1 && time.Duration(w.calmSince.Load()) <= max(w.now()-d, 0)
}

// promote makes an orderly cutover. Only new connections are redirected, after a delay, and the source keeps running until
// all clients should have left it. It returns the result of retire, which stops the source.
func (w *world) promote(to map[netip.AddrPort]netip.AddrPort, delay time.Duration, retire func() (resume func())) func() {
	w.awaitReplication()
	w.tally.add(excused+"reads at a superseded source", 1)
	defer w.excuseReads()()
	checkLock := w.holdLockAtSource()
	w.migrate("follow", "promote")
	time.Sleep(delay)
	w.redirectClients(to)
	checkLock()
	w.awaitClients()
	return retire()
}

// holdLockAtSource takes a lock for a client that is never redirected. check takes it again at the promoted cluster.
func (w *world) holdLockAtSource() (check func()) {
	take := func(machine string) (l *client.Lock, exit func()) {
		p := w.machines[machine].start()
		c := p.connect(rootUser)
		w.await(progress, stepTimeMax, func() (err error) {
			l, err = c.Lock(p.ctx, "cutover", &client.LockOptions{TTL: ttl})
			return err
		})
		return l, func() { c.Close(); p.kill() }
	}
	first, exit := take(stragglerName)
	return func() {
		defer exit()
		_, exit := take(migratorName)
		defer exit()
		if first.Context().Err() == nil {
			w.broken(oneLockHolder, errors.New("a lock has a holder in each cluster"))
		}
	}
}

// promoteByForce loses the members after they have been cut off from the standby for a time. resume starts them again.
func (w *world) promoteByForce(to map[netip.AddrPort]netip.AddrPort, lag time.Duration) (resume func()) {
	w.era.Add(1)
	w.awaitReplication()
	connect := isolate(w.machines[standbyName])
	time.Sleep(lag)
	resume = w.onMembers((*machine).erase)
	connect()
	w.migrate("follow", "promote", "--force", "--yes")
	w.era.Add(1)
	promoted := time.Now()
	w.redirectClients(to)
	w.checkNoRolloutFromBefore(promoted)
	w.awaitClients()
	return resume
}

// migrate repeats a command at the cluster that is being promoted until it succeeds.
func (w *world) migrate(args ...string) {
	w.await(progress, stepTimeMax, func() error {
		return w.machines[migratorName].start().run(func(p *process) error {
			_, err := p.command(p.ctx, rootUser, "", args...)
			return err
		})
	})
}

func (w *world) redirectClients(to map[netip.AddrPort]netip.AddrPort, except ...string) {
	for _, m := range w.machines {
		if !m.isMember() && m.name != stragglerName && !slices.Contains(except, m.name) {
			m.Redirect(to)
		}
	}
}

// awaitClients checks the guarantees of recovery at the promoted cluster, unless another fault interferes.
func (w *world) awaitClients() {
	began := w.now()
	time.Sleep(recentTime) // successes at the source must not count
	for _, r := range w.clientRecoveries() {
		w.await(r.guarantee, recoveryTime, func() error {
			if err := r.check(); w.hadOnlyCutover(w.now() - began) {
				return err
			}
			return nil
		})
	}
}
