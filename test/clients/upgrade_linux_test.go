//go:build process

package clients

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/launch"
	"github.com/kvorum/kvorum/internal/testenv/program"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// TestUpgrade_KeepsTheClientsOfTheLastReleaseWorking follows docs/guides/upgrade.md on a cluster with TLS and users: it upgrades with
// a held format, rolls back, upgrades again, and releases the format. The clients run the last release throughout, and never restart.
func TestUpgrade_KeepsTheClientsOfTheLastReleaseWorking(t *testing.T) {
	testenv.Campaign(t) // it needs over a minute of processor time
	u := startUpgrade(t)
	holder := u.hold("greeter-long")
	stopProducing := u.produce()
	defer stopProducing()

	u.upgrade("Upgraded")
	u.rollBack("Returned")
	u.upgrade("Again")
	u.releaseFormat("Finished")

	stopProducing()
	u.requireAllJobs()
	u.checkExclusion()
	holder.Stop()
	u.worker.Stop()
}

// An upgrade is a cluster with four machines of the last release. Three run its examples behind a proxy. The fourth does the
// same work with its commands, which connect to the members.
type upgrade struct {
	*greeters
	app    cluster.User // runs the commands of the fourth machine
	worker *launch.Child

	// The jobs that were added. Read them after the producer has stopped.
	unique    []string
	contended int
}

const (
	machineCount  = 4
	contendedName = "xy" // of all jobs that compete for one lock; each other job has a name and a lock of its own

	// shellGreeter does what the examples do with a job.
	shellGreeter = `export name=$(cat); exec "$KV" lock "greeter-$name" -- sh -c '
		for letter in $(echo "$name" | fold -w 1); do echo "$KVORUM_LOCK_FENCE $letter"; sleep 0.1; done
		"$KV" put "/greeter/greetings/$name" "$(cat config/greeting), $name" --fence "$KVORUM_LOCK_FENCE" >&2'`
)

func startUpgrade(t *testing.T) *upgrade {
	s := newGreeters(t, lastReleaseLanguages(t), cluster.Options{LastRelease: 3, LastReleaseClients: true, SecurePeers: true})
	u := &upgrade{greeters: s, app: s.root.As(cluster.Application)}
	s.root.Run("put /greeter/config/greeting Hello")
	s.start(s.Proxy.URL)
	u.app.Start("sync /greeter/config/ --report --machine commands", filepath.Join(s.dir, "config"))
	u.awaitRelease("Hello")

	work := u.app.Command("work greeter -- sh -c", shellGreeter)
	work.Dir, work.Stdout = s.dir, s.journal.file
	u.worker = launch.Start(t, work)
	return u
}

// lastReleaseLanguages runs the examples of the last release with the source of its libraries.
func lastReleaseLanguages(t *testing.T) []language {
	need(t, "python3", "node", "java", "javac", "keytool")
	source, in := program.Source(t, program.Last().Commit), installation(t.TempDir())
	for from, to := range map[string]string{
		"examples/python": "", "examples/node": "", "examples/java": "",
		"clients/python/src": "site-packages", "clients/node": "node_modules/kvorum", "clients/java/src/main/java/io": "io",
	} {
		cluster.Must(t, os.CopyFS(in.path(to), os.DirFS(filepath.Join(source, from))))
	}
	run(t, string(in), "javac", "-J"+quickStart, "-sourcepath", ".", "-d", "classes", "Greeter.java")
	return in.languages()
}

func (u *upgrade) upgrade(greeting string) {
	u.phase("an upgrade with a held format")
	if u.reportsOldFormat() {
		u.t.Fatal("doctor reports old-format before the upgrade")
	}
	for _, m := range u.Members {
		m.Variables = []string{"KVORUM_HOLD_FORMAT=true"}
	}
	u.root.Run("snapshot save", filepath.Join(u.TempDir(), "before-upgrade.db"))
	u.root.Run("status --exit-code")

	u.duringRollout(greeting, append(u.eachMember((*cluster.Member).Upgrade), u.Proxy.Upgrade))
	u.requireVersion(version)
	u.poll("doctor to report the held format", u.reportsOldFormat)
	if u.hasCurrentFormat() {
		u.t.Fatal("the format was raised while it was held")
	}
}

func (u *upgrade) rollBack(greeting string) {
	u.phase("a rollback")
	u.root.Run("status --exit-code")
	u.duringRollout(greeting, slices.Insert(u.eachMember((*cluster.Member).RollBack), 0, u.Proxy.RollBack))
	u.requireVersion(program.Last().Version)
}

func (u *upgrade) releaseFormat(greeting string) {
	u.phase("the release of the format")
	restarts := u.eachMember(func(m *cluster.Member) {
		m.Variables = nil
		m.Stop()
		m.Start()
	})
	u.duringRollout(greeting, append(restarts, func() { u.poll("the current data format", u.hasCurrentFormat) }))
	u.poll("doctor to report no old format", func() bool { return !u.reportsOldFormat() })
}

// eachMember returns a step for each member, which restarts it and waits until the cluster is healthy. The leader is the first, so
// that each procedure has a change of leadership.
func (u *upgrade) eachMember(restart func(*cluster.Member)) (steps []func()) {
	leader := u.Leader()
	for _, m := range slices.Insert(u.Others(leader), 0, leader) {
		steps = append(steps, func() {
			restart(m)
			u.poll("a healthy cluster", func() bool { return u.succeeds("status --exit-code") })
		})
	}
	return steps
}

// duringRollout releases a greeting to one machine at a time. It takes one step as each stage begins.
func (u *upgrade) duringRollout(greeting string, steps []func()) {
	rollout := u.root.WithInput("greeting: "+greeting).Start(
		"apply - /greeter/config/ --format yaml --yes --stages 1:manual,2:manual,3:manual,100%:manual --observe 1s --message", greeting)
	for i, step := range steps {
		step()
		u.awaitAllWorkers()
		rollout.SkipTo("^Waiting for approval")
		if got := u.machinesWith(greeting); got != i+1 {
			u.t.Fatalf("%d machines have the release in stage %d", got, i+1)
		}
		u.poll("the approval", func() bool { return u.succeeds("release approve /greeter/config/") || !rollout.Running() })
	}
	rollout.Ends(0, "")
	u.awaitRelease(greeting)
}

// awaitAllWorkers shows that each machine still takes jobs and requests locks: it holds the contended lock until all wait for it.
func (u *upgrade) awaitAllWorkers() {
	holder := u.hold("greeter-" + contendedName)
	steps := len(u.journal.tokens()[contendedName])
	u.root.Await("GET locks/greeter-"+contendedName, fmt.Sprintf(`"waiting":%d`, machineCount))
	if tokens := u.journal.tokens()[contendedName]; len(tokens) > steps {
		u.t.Errorf("G4: a held lock was also granted with the tokens %v", tokens[steps:])
	}
	holder.Stop()
}

// hold returns a command that has acquired a lock. The command exits if it loses the lock.
func (u *upgrade) hold(name string) *cluster.Command {
	holder := u.app.Start("lock --ttl 60", name)
	holder.SkipTo("^" + name + "/")
	return holder
}

// produce makes each machine add jobs until stop is called.
func (u *upgrade) produce() (stop func()) {
	return sync.OnceFunc(cluster.Repeatedly(750*time.Millisecond, func() {
		if code, _, problems := u.app.Try("enqueue greeter", u.nextJob()); code != 0 {
			u.t.Errorf("G13: enqueue has ended with %d: %s", code, problems)
		}
		for _, g := range u.all {
			u.request(g, u.nextJob())
		}
	}))
}

// nextJob records a job, and returns its name. Two of three jobs compete for the same lock.
func (u *upgrade) nextJob() string {
	if u.contended < 2*len(u.unique) {
		u.contended++
		return contendedName
	}
	name := fmt.Sprint(len(u.unique))
	u.unique = append(u.unique, name)
	return name
}

// requireAllJobs checks that each job was added once, and done. A job may run again, because a busy machine can lose a claim.
func (u *upgrade) requireAllJobs() {
	u.root.Await("GET queues/greeter", `"waiting":0,"claimed":0,"delayed":0`)
	u.root.Match("GET queues/greeter", "", 200, fmt.Sprintf(`"dead":0,"total":%d,`, len(u.unique)+u.contended))

	stored, err := u.Store().Get(cluster.Within(u.t), "/greeter/greetings/", clientv3.WithPrefix())
	cluster.Must(u.t, err)
	writes := map[string]int{}
	for _, kv := range stored.Kvs {
		writes[filepath.Base(string(kv.Key))] = int(kv.Version)
	}
	for _, name := range u.unique {
		if writes[name] == 0 {
			u.t.Errorf("G6: the job %s has stored no greeting", name)
		}
	}
	holders := len(u.journal.holders(contendedName))
	if writes[contendedName] < u.contended || holders < writes[contendedName] {
		u.t.Errorf("G6: %d jobs have stored %d greetings under %d tokens", u.contended, writes[contendedName], holders)
	}
	u.phase(fmt.Sprintf("%d jobs with a lock of their own, and %d with %d holders of one lock", len(u.unique), u.contended, holders))
}

func (u *upgrade) awaitRelease(greeting string) {
	u.poll("all machines to use "+greeting, func() bool { return u.machinesWith(greeting) == machineCount })
	u.root.AwaitMatch("GET machines?prefix=/greeter/config/", fmt.Sprintf(`("status":"current".*){%d}`, machineCount))
}

func (u *upgrade) machinesWith(greeting string) (n int) {
	if text, err := os.ReadFile(filepath.Join(u.dir, "config", "greeting")); err == nil && string(text) == greeting {
		n++
	}
	for _, g := range u.all {
		if g.get("/") == greeting {
			n++
		}
	}
	return n
}

func (u *upgrade) requireVersion(want string) {
	u.root.Start("status").Ends(0, `(?m)^kvorum +v`+regexp.QuoteMeta(want)+`$`)
}

func (u *upgrade) reportsOldFormat() bool {
	_, findings, _ := u.root.Try("doctor") // the exit code depends on the other findings
	return strings.Contains(findings, "The data is held in an old format")
}

func (u *upgrade) succeeds(line string) bool {
	code, _, _ := u.root.Try(line)
	return code == 0
}

// poll is wait.For with longer pauses, for conditions that start a command or send requests.
func (u *upgrade) poll(what string, holds func() bool) {
	u.t.Helper()
	wait.For(u.t, what, func() bool { return holds() || !pause.For(u.t.Context(), 250*time.Millisecond) })
}
