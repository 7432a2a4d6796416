//go:build process

package reference

import (
	"context"
	"errors"
	"path/filepath"
	"slices"

	"github.com/kvorum/kvorum/internal/testenv/network"
)

func (d *deployment) outliveTokens() { d.monitor.outlive(d.timing.token) }
func (d *deployment) outliveLeases() { d.monitor.outlive(d.timing.lease) }

// upgrade follows docs/guides/upgrade.md, and holds the data format.
func (d *deployment) upgrade() {
	atOneMember := *d.operator
	atOneMember.endpoints = atOneMember.endpoints[:1]
	atOneMember.run("snapshot save %s", filepath.Join(d.dir, "before-upgrade.db"))
	for _, m := range d.members {
		m.program, m.variables = d.root.program, []string{"KVORUM_HOLD_FORMAT=true"}
	}
	d.restartMembers()
}

// releaseFormat completes the upgrade.
func (d *deployment) releaseFormat() {
	for _, m := range d.members {
		m.variables = nil
	}
	d.restartMembers()
}

// restartMembers restarts one member at a time, in random order.
func (d *deployment) restartMembers() {
	for _, i := range d.random.Perm(len(d.members)) {
		d.restartMember(d.members[i])
	}
}

// restartMember also waits for the effects on leases in the long run with the default TTLs.
func (d *deployment) restartMember(m *member) {
	d.restart(&m.server)
	d.awaitHealth()
	if d.timing.defaults {
		d.outliveLeases()
	}
}

func (d *deployment) awaitHealth() { d.operator.run("status --exit-code") }

func (d *deployment) restartProxy() { d.restart(d.proxy) }

// tightenQuotas sets the limits that need upgraded members. A team's queue uses more leases than the team may have.
func (d *deployment) tightenQuotas() {
	for _, team := range d.teams {
		d.root.run("quota set --for-user %s --leases 25 --watchers 100", team.name)
		d.root.run("quota set --queue %s --bytes 64MiB --keys 10000", team.queue())
		d.root.run("quota set --service %s --keys 10", team.service())
	}
}

// rotateCA follows docs/reference/tls.md.
func (d *deployment) rotateCA() {
	d.beginRotation()
	d.root.run("cert rotate --finish --data-dir %s", d.members[0].dataDir)
	d.distributeCA()
}

// beginRotation gives all members a new CA, while they still trust the former one.
func (d *deployment) beginRotation() {
	first := d.members[0]
	join := d.joinFlags(d.root.run("cert rotate --data-dir %s", first.dataDir))
	for _, m := range d.members[1:] {
		d.root.run("cert rotate %s --data-dir %s", join, m.dataDir)
	}
}

func (d *deployment) rotateTokenKeys() {
	if d.timing.defaults {
		d.root.run("auth rotate")
	} else {
		d.root.run("auth rotate --grace 1s")
	}
}

// compact discards the history that all watchers have seen, so none of them has a reason to fail.
func (d *deployment) compact() {
	revision := d.root.get(d.store, "any").Header.Revision
	d.monitor.confirm()
	d.operator.run("compaction %d", revision)
}

// killLeader kills the leader, and starts it again once the others have taken over.
func (d *deployment) killLeader() {
	leader := d.leader()
	leader.process.Kill()
	d.monitor.confirm()
	d.start(&leader.server)
	d.awaitHealth()
}

// cutOffFollower separates a follower from its peers for longer than the TTL of leases. Clients still reach it.
func (d *deployment) cutOffFollower() {
	leader := d.leader()
	followers := slices.DeleteFunc(slices.Clone(d.members), func(m *member) bool { return m == leader })
	follower := followers[d.random.IntN(len(followers))]
	var ways []network.Way
	for _, m := range d.members {
		ways = append(ways, network.Way{From: follower.number, To: m.number}, network.Way{From: m.number, To: follower.number})
	}

	d.network.Set(network.Fault{Hold: true}, ways...)
	d.outliveLeases()
	d.monitor.confirm()
	d.operator.retry("check that "+follower.name+" is cut off", func(ctx context.Context) error {
		status, err := d.store.Status(ctx, follower.url)
		if err == nil && status.Leader != 0 {
			return errors.New("it has a leader")
		}
		return err
	})
	d.network.Set(network.Fault{}, ways...)
	d.awaitHealth()
}

// leader returns the member that leads.
func (d *deployment) leader() (leader *member) {
	d.root.retry("find the leader", func(ctx context.Context) error {
		for _, m := range d.members {
			status, err := d.store.Status(ctx, m.url)
			if err != nil {
				return err
			}
			if status.Leader == status.Header.MemberId {
				leader = m
				return nil
			}
		}
		return errors.New("no member leads")
	})
	return leader
}
