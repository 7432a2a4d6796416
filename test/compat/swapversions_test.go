//go:build process

package compat

import (
	"fmt"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
	builds "github.com/kvorum/kvorum/test/internal/program"
)

// A swap finishes if its first or its second member runs an earlier version.
func TestSwap_WithAnEarlierVersion(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	for _, version := range []string{"0.5.0", "0.6.0"} {
		for earlier := range 2 {
			t.Run(fmt.Sprintf("m%d-%s", earlier+1, version), func(t *testing.T) {
				if earlier == 1 {
					testenv.Campaign(t)
				}
				d := &swapDrill{swapCluster: newSwapCluster(t, builds.Etcd(t, "server"), 3)}
				programs := []string{d.kvorum, d.kvorum}
				programs[earlier] = builds.Build(t, builds.CommitOf(version))
				d.startWithData()
				first, second := d.members[0], d.members[1]
				d.run(programs[0], first)
				d.write(second)
				out, err := d.check(second)
				if err != nil || strings.Contains(out, "earlier version of kvorum runs on m1") != (earlier == 0 && version == "0.5.0") {
					t.Errorf("import --check: %v\n%s", err, out)
				}
				d.run(programs[1], second)
				d.write(first)
				if !strings.Contains(second.Log.String(), logConverting) {
					t.Errorf("%s has adopted a log without comparing the result", first.name)
				}
				d.run(d.kvorum, d.members[2])
				d.verify(d.members)
			})
		}
	}
}

// One swapped member holds the format, so the cluster can return to 0.5.0 in place.
func TestSwap_HoldsTheFormat(t *testing.T) {
	testenv.Campaign(t)
	d := &swapDrill{swapCluster: newSwapCluster(t, builds.Etcd(t, "server"), 3)}
	d.startWithData()
	d.run(d.kvorum, d.members[0])
	d.start(d.members[1], d.kvorum, "--hold-format")
	d.awaitHealthy(d.members[1])
	d.run(d.kvorum, d.members[2])
	d.verify(d.members)
	for _, m := range []*swapMember{d.members[0], d.members[2], d.members[1]} {
		d.run(builds.Build(t, builds.CommitOf("0.5.0")), m)
	}
	d.verify(d.members)
}
