//go:build process

package reference

import (
	"runtime"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv"
)

// features are what each team uses. Each runs as a subtest, such as TestReference/shop/lock.
var features = []struct {
	name  string
	start func(*client) feature
}{
	{"register", startInstances},
	{"discovery", startCanary},
	{"sync", startSync},
	{"release", startReleases},
	{"lock", startLock},
	{"elect", startElection},
	{"queue", startQueue},
	{"watch", startWatch},
	{"clientv3", startApplication},
}

// An operation is something that happens to the cluster while the features are in use.
type operation struct {
	name string
	run  func(*deployment)
}

// migration runs once, before the routine.
var migration = []operation{
	{"let the tokens age", (*deployment).outliveTokens},
	{"upgrade the members", (*deployment).upgrade},
	{"rotate the CA", (*deployment).rotateCA}, // only once: etcd's client keeps the first CA, which survives one rotation
	{"release the data format", (*deployment).releaseFormat},
	{"tighten the quotas", (*deployment).tightenQuotas},
}

// routine is repeated until the time is up. It never restarts all members in a row, because some faults show only while
// one member lacks what the others have in memory.
var routine = []operation{
	{"set a clock ahead", (*deployment).setClockAhead}, // the compaction below ends the finding of doctor
	{"rotate the token keys", (*deployment).rotateTokenKeys},
	{"compact the history", (*deployment).compact},
	{"retry outdated passwords", (*deployment).retryOutdatedPasswords},
	{"restart the proxy", (*deployment).restartProxy},
	{"let the tokens age", (*deployment).outliveTokens},
	{"restart a member with a blocked log", (*deployment).blockLog},
	{"kill the leader", (*deployment).killLeader},
	{"freeze a member", (*deployment).freezeMember},
	{"cut a follower off", (*deployment).cutOffFollower},
	{"silence a name server", (*deployment).silenceNameServer},
	{"fill a disk", (*deployment).fillDisk},
	{"freeze downloads, and let the leases age", (*deployment).freezeDownloads},
}

// timing holds the TTLs of a run.
type timing struct {
	defaults bool          // the programs run with their default TTLs
	token    time.Duration // TTL of login tokens
	lease    time.Duration // longest TTL of instances, locks, elections and claims
}

var (
	defaultTiming = timing{defaults: true, token: 5 * time.Minute, lease: time.Minute}

	// Leases get twice the default of instances and locks, because they must survive the stalls of a machine that runs
	// other tests. As with the defaults, heartbeats are frequent enough to keep a token alive.
	shortTiming = timing{token: 8 * time.Second, lease: 20 * time.Second}
)

func TestReference(t *testing.T) {
	testenv.Campaign(t)
	if runtime.GOOS != "linux" {
		t.Skip("partitions need /proc")
	}
	duration := testenv.Duration(0, 0, testenv.CampaignSize(0, time.Hour))
	d := deploy(t, testenv.CampaignSize(shortTiming, defaultTiming))
	defer d.monitor.abort()
	for _, team := range d.teams {
		for _, f := range features {
			d.monitor.start(team, f.name, f.start)
		}
	}
	d.monitor.confirm()

	began := time.Now()
	perform := func(operations []operation) {
		for _, o := range operations {
			t.Logf("%v: %s", time.Since(began).Round(time.Second), o.name)
			o.run(d)
			d.monitor.confirm()
		}
	}
	perform(migration)
	perform(routine)
	for time.Since(began) < duration {
		perform(routine)
	}

	d.checkDoctor()
	d.monitor.finish()
	d.checkBackups()
}
