//go:build process

package compat

import (
	"fmt"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
	builds "github.com/kvorum/kvorum/internal/testenv/program"
)

// A swap finishes if its first or its second member runs the last release.
func TestSwap_WithTheLastRelease(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	for earlier := range 2 {
		t.Run(fmt.Sprintf("m%d", earlier+1), func(t *testing.T) {
			if earlier == 1 {
				testenv.Campaign(t)
			}
			d := &swapDrill{swapCluster: newSwapCluster(t, builds.Etcd(t, "server"), 3)}
			programs := []string{d.kvorum, d.kvorum}
			programs[earlier] = builds.Build(t, builds.Last().Commit)
			d.startWithData()
			first, second := d.members[0], d.members[1]
			d.run(programs[0], first)
			d.write(second)
			if out, err := d.check(second); err != nil {
				t.Errorf("import --check: %v\n%s", err, out)
			}
			d.start(second, programs[1]) // under a leader of the last release, this version serves only after the third swap
			d.awaitHealthy(first)
			d.write(first)
			d.run(d.kvorum, d.members[2])
			d.awaitHealthy(second)
			d.verify(d.members)
		})
	}
}
