//go:build process

package crash

import (
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/kvorum/kvorum/internal/protocol/fault"
)

// testUpgradeWitness upgrades two members and their witness. At each step, only administrators may change the members.
func testUpgradeWitness(t *testing.T, old string) {
	c := &cluster{t: t, program: old, flags: clusterFlags}
	c.bootstrap(2)
	first, second := c.members[0], c.members[1]
	c.awaitFormat()
	witness := &clusterMember{site: newSite(t), name: "witness", program: old}
	c.joinWitness(witness, second)
	c.awaitLog(witness, "ready to vote")

	for _, m := range c.members {
		c.stop(m)
		m.program = kvorum
		c.start(m, "new")
		m.ready(t, m.client)
		c.wantMembersGuarded("after the upgrade of " + m.name)
	}

	witness.Kill()
	witness.program = kvorum
	c.joinWitness(witness, first)
	c.awaitLog(witness, "ready to vote")
	second.Kill()
	if err := insist(t, func() error { _, err := first.client.Put(t.Context(), "a", "b"); return err }); err != nil {
		t.Errorf("a write with the vote of the witness: %v", err)
	}
}

// wantMembersGuarded enables authentication for a while. It expects each member to let only an administrator change
// the members.
func (c *cluster) wantMembersGuarded(when string) {
	c.t.Helper()
	ctx := c.t.Context()
	must := func(err error) {
		c.t.Helper()
		if err != nil {
			c.t.Fatalf("%s: %v", when, err)
		}
	}
	if _, err := c.c.UserGet(ctx, "eve"); err != nil {
		for _, user := range []string{"root", "eve"} {
			must(insist(c.t, func() error { _, err := c.c.UserAdd(ctx, user, "password"); return err }))
		}
		must(insist(c.t, func() error { _, err := c.c.UserGrantRole(ctx, "root", "root"); return err }))
	}
	must(insist(c.t, func() error { _, err := c.c.AuthEnable(ctx); return err }))
	next := "http://" + newSite(c.t).peer // of a member that never starts
	for _, m := range c.members {
		as := func(user string) *clientv3.Client {
			client, err := clientv3.New(clientv3.Config{Endpoints: []string{m.addr}, Username: user, Password: "password", Logger: zap.NewNop()})
			must(err)
			return client
		}
		root, eve := as("root"), as("eve")
		for name, one := range map[string]struct {
			client *clientv3.Client
			want   *fault.Fault
		}{"nobody": {m.client, fault.UserEmpty}, "eve": {eve, fault.PermissionRefused}, "root": {root, nil}} {
			for what, change := range map[string]func() error{
				"update": func() error { _, err := one.client.MemberUpdate(ctx, m.id, []string{m.url}); return err },
				"add": func() error {
					r, err := one.client.MemberAddAsLearner(ctx, []string{next})
					if err == nil {
						_, err = one.client.MemberRemove(ctx, r.Member.ID)
					}
					return err
				},
			} {
				if err := insist(c.t, change); one.want == nil && err != nil || one.want != nil && (err == nil || err.Error() != one.want.Text) {
					c.t.Errorf("%s, %s: %s by %s: %v, want %v", when, m.name, what, name, err, one.want)
				}
			}
		}
		if m == c.members[len(c.members)-1] {
			_, err := root.AuthDisable(ctx)
			must(err)
		}
		root.Close()
		eve.Close()
	}
}
