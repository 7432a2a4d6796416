//go:build process

package crash

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/harness"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// The matrix causes each failure on one voter, on a majority and on all voters, beside a read replica or a witness,
// with static flags or with --initial-cluster-state=auto. An operator then runs the commands that the members print.
// Each cell must end with one cluster that has every key that a surviving member had.
//
// The key "early" is written before disks are copied, and "late" afterwards. A client writes "stray" wherever "late"
// is missing, so a state with both is a mixture of two lineages.

// cell is one combination.
type cell struct {
	failure string // emptied, cloned, reverted (within a run), outdated (reverted across a restart) or restored
	scope   string // one, majority or all
	extra   string // replica or witness
	flags   string // static or auto
}

func (c cell) String() string {
	return strings.Join([]string{c.failure, c.scope, c.extra, c.flags}, "-")
}

func TestFailureMatrix(t *testing.T) {
	testenv.Campaign(t)
	t.Parallel()
	var cells []cell
	for _, failure := range []string{"emptied", "cloned", "reverted", "outdated", "restored"} {
		for _, scope := range []string{"one", "majority", "all"} {
			for _, extra := range []string{"replica", "witness"} {
				cells = append(cells, cell{failure, scope, extra, "static"}, cell{failure, scope, extra, "auto"})
			}
		}
	}
	for _, one := range cells {
		t.Run(one.String(), func(t *testing.T) {
			t.Parallel()
			newScene(t, one).run()
		})
	}
}

// scene is the cluster of a cell. Its last member is the replica or the witness.
type scene struct {
	*cluster
	cell
	initialMembers, affected []*clusterMember
	witness                  *clusterMember            // nil: there is a replica
	recovered                *clusterMember            // runs on the directory that recover has written
	logs                     map[*clusterMember]string // of processes that have ended since the failure
}

func newScene(t *testing.T, c cell) *scene {
	s := &scene{cluster: &cluster{t: t}, cell: c, logs: map[*clusterMember]string{}}
	for range map[string]int{"replica": 3, "witness": 2}[c.extra] {
		s.initialMembers = append(s.initialMembers, s.newMember())
	}
	if extra := s.newMember(); c.extra == "witness" {
		s.witness = extra
	}
	s.affected = s.members[:map[string]int{"one": 1, "majority": 2, "all": 3}[c.scope]]
	t.Cleanup(func() {
		for _, m := range s.members {
			if t.Failed() && m.process != nil {
				t.Logf("%s:\n%s%s", m.name, s.logs[m], m.Log)
			}
		}
	})
	s.launch(s.initialMembers...)
	s.awaitReady(s.initialMembers...)
	s.launch(s.members[len(s.initialMembers)])
	s.awaitReady(s.members...)
	return s
}

// launch starts members, always with the same flags.
func (s *scene) launch(members ...*clusterMember) {
	var urls []string
	for _, m := range s.initialMembers {
		urls = append(urls, m.url)
	}
	join := "--join=" + strings.Join(urls, ",")
	for _, m := range members {
		argv := m.site.flags()
		switch {
		case m == s.witness:
			argv = []string{"witness", "--data-dir=" + m.dir, "--listen-peer-urls=http://" + m.peer, join}
		case !slices.Contains(s.initialMembers, m):
			argv = append(argv, "--replica", join)
		case s.cell.flags == "auto":
			argv = append(argv, "--initial-cluster-state=auto", join)
		case m != s.recovered:
			argv = append(argv, s.initialCluster())
		}
		m.process = start(s.t, slices.Concat([]string{kvorum}, argv, []string{
			"--name=" + m.name, "--initial-advertise-peer-urls=" + m.url, "--heartbeat-interval=50",
			"--election-timeout=500", "--strict-reconfig-check=false",
		})...)
	}
}

func (s *scene) initialCluster() string {
	return harness.InitialCluster(s.initialMembers, (*clusterMember).identity)
}

func (s *scene) awaitReady(members ...*clusterMember) {
	s.t.Helper()
	for _, m := range members {
		s.awaitLog(m, "ready to ")
	}
}

func (s *scene) killAll(members ...*clusterMember) {
	for _, m := range members {
		_ = m.Process.Kill() // or it has ended
	}
	for _, m := range members {
		<-m.Exited()
	}
}

// write writes a key, and waits until all members with data have it.
func (s *scene) write(key string) {
	s.t.Helper()
	put := func() error { _, err := s.members[0].client.Put(s.t.Context(), key, "v"); return err }
	if err := insist(s.t, put); err != nil {
		s.t.Fatal(err)
	}
	for _, m := range s.members {
		s.await(m.name+" to have "+key, func() bool { return m == s.witness || slices.Contains(keysAt(m), key) })
	}
}

// keysAt returns the keys of a member, or nil if it does not respond soon.
func keysAt(m *clusterMember, options ...clientv3.OpOption) (keys []string) {
	ctx, cancel := context.WithTimeout(context.Background(), 300*time.Millisecond)
	defer cancel()
	r, err := m.client.Get(ctx, "", append(options, clientv3.WithPrefix())...)
	if err != nil {
		return nil
	}
	keys = []string{}
	for _, kv := range r.Kvs {
		keys = append(keys, string(kv.Key))
	}
	return keys
}

// copyDisks copies the directories of the affected members at one instant.
func (s *scene) copyDisks() {
	for _, m := range s.affected {
		m.Pause(s.t)
	}
	for _, m := range s.affected {
		run(s.t, "cp", "-a", m.dir, m.dir+".copy")
	}
	for _, m := range s.affected {
		if err := m.Process.Signal(syscall.SIGCONT); err != nil {
			s.t.Fatal(err)
		}
	}
}

func (s *scene) run() {
	s.write("early")
	snapshot := filepath.Join(s.t.TempDir(), "snapshot.db")
	switch s.failure {
	case "restored":
		run(s.t, kvorum, "--endpoints="+s.members[0].addr, "--command-timeout=1m", "snapshot", "save", snapshot)
	case "cloned", "reverted":
		s.copyDisks()
	case "outdated":
		s.killAll(s.affected...)
		for _, m := range s.affected {
			run(s.t, "cp", "-a", m.dir, m.dir+".copy")
		}
		s.launch(s.affected...)
		s.awaitReady(s.affected...)
	}
	for range 10 { // so that an election does not make up for the lost entries
		s.write("late")
	}
	if s.failure == "cloned" {
		s.runClones()
		return
	}

	s.killAll(s.affected...)
	for _, m := range s.affected {
		run(s.t, "rm", "-r", m.dir)
		switch {
		case s.failure == "reverted", s.failure == "outdated":
			run(s.t, "mv", m.dir+".copy", m.dir)
		case s.failure == "restored" && m != s.witness:
			run(s.t, kvorum, "snapshot", "restore", snapshot, "--data-dir="+m.dir, "--name="+m.name, s.initialCluster(),
				"--initial-advertise-peer-urls="+m.url)
		}
	}
	s.launch(s.affected...)
	stop := s.watchForMixtures()
	defer stop()

	// A witness has no keys, so with it only a failure of one voter leaves a member with all of them.
	switch complete := s.witness == nil || s.scope == "one"; {
	case s.scope == "one":
		s.operate("late", s.affected, nil)
	case s.failure == "restored": // on purpose
		s.operate("early", s.members[min(len(s.affected), len(s.initialMembers)):], nil)
	case complete && s.failure == "emptied":
		s.operate("late", s.affected, stop)
	case complete:
		s.operate("late", nil, stop)
	case s.failure != "emptied":
		s.operate("early", []*clusterMember{s.witness}, stop)
	case s.scope == "all":
		s.operate("", nil, nil) // nothing is left, so they bootstrap a new cluster
	default: // only the witness is left
		s.await("advice to recover", func() bool { return strings.Contains(s.supervise(s.affected), "kvorum recover") })
		// With auto, no member in --join has data, so they bootstrap a new cluster. That serves until the operator stops it.
		if keys := keysAt(s.members[0]); keys != nil && s.cell.flags != "auto" {
			s.t.Errorf("an empty member serves %v", keys)
		}
	}
}

// runClones starts the copies at other addresses. They must stop, and nothing else may.
func (s *scene) runClones() {
	var clones []*clusterMember
	for _, original := range s.affected {
		clone := &clusterMember{site: newSite(s.t), name: original.name}
		clone.dir = original.dir + ".copy"
		if original == s.witness {
			clone.process = start(s.t, kvorum, "witness", "--name="+clone.name, "--data-dir="+clone.dir,
				"--listen-peer-urls=http://"+clone.peer)
		} else {
			s.join(clone, "--initial-advertise-peer-urls="+original.url)
		}
		clones = append(clones, clone)
	}
	for _, clone := range clones {
		if code := clone.ExitCode(s.t); code != 1 || !strings.Contains(clone.Log.String(), "`kvorum rejoin ") {
			s.t.Errorf("the clone of %s has ended with %d:\n%s", clone.name, code, clone.Log)
		}
	}
	s.await("the cluster", func() bool { return s.whole("late") })
}

// watchForMixtures writes "stray" where that is possible, and reads from all members until stop is called.
func (s *scene) watchForMixtures() (stop func()) {
	ctx, cancel := context.WithCancel(s.t.Context())
	var client sync.WaitGroup
	client.Go(func() {
		for strayed := false; ctx.Err() == nil; time.Sleep(50 * time.Millisecond) {
			one, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
			r, err := s.members[0].client.Txn(one).If(clientv3.Compare(clientv3.Version("late"), "=", 0)).
				Then(clientv3.OpPut("stray", "v")).Commit()
			cancel()
			strayed = strayed || err == nil && r.Succeeded
			for _, m := range s.members {
				if m == s.witness {
					continue
				}
				keys := keysAt(m, clientv3.WithSerializable())
				if slices.Contains(keys, "late") && slices.Contains(keys, "stray") {
					s.t.Errorf("%s has a mixture: %v", m.name, keys)
				}
				if strayed && slices.Contains(keysAt(m), "late") {
					s.t.Errorf("a linearizable read at %s returns an abandoned key", m.name)
				}
			}
		}
	})
	return func() { cancel(); client.Wait() }
}

var (
	rejoinAdvice  = regexp.MustCompile("`(kvorum rejoin [^`]*)`")
	recoverAdvice = regexp.MustCompile("`(kvorum recover [^`]*)`(, adding)?|'kvorum recover'")
	historyChoice = regexp.MustCompile(`(?m)^  (kvorum recover [^#\n]*)`)
)

// operate follows the printed advice until the cluster is whole and has a key. The operator knows which members have
// the wrong data. If beforeRecover is not nil, there may be no quorum, and advice to recover takes precedence.
func (s *scene) operate(key string, wrong []*clusterMember, beforeRecover func()) {
	s.t.Helper()
	var advice []string
	wait.For(s.t, "one cluster, or advice to recover", func() bool {
		if logs := s.supervise(wrong); beforeRecover != nil {
			advice = recoverAdvice.FindStringSubmatch(logs)
		}
		return advice != nil || s.whole(key)
	})
	if advice != nil {
		beforeRecover()
		s.recover(advice[1], advice[1] == "" || advice[2] != "")
		s.await("one cluster", func() bool { return s.whole(key) })
	}
}

// supervise restarts members as their logs say, and returns all logs. A wrong member rejoins once that is advised.
func (s *scene) supervise(wrong []*clusterMember) (logs string) {
	for _, m := range s.members {
		ended := !m.Running()
		log := m.Log.String()
		logs += s.logs[m] + log
		switch command := rejoinAdvice.FindStringSubmatch(log); {
		case ended && strings.Contains(log, "when it is started again"):
		case !slices.Contains(wrong, m) || s.logs[m] != "":
			continue
		case ended && command != nil:
			run(s.t, append([]string{kvorum}, strings.Fields(command[1])[1:]...)...)
		case !ended && strings.Contains(log, "'kvorum rejoin'"): // it only logs that the others reject it
			m.Kill()
			s.rejoin(m)
		default:
			continue
		}
		s.logs[m] += log
		s.launch(m)
	}
	return logs
}

// rejoin lets a stopped member rejoin any other initial member.
func (s *scene) rejoin(m *clusterMember) {
	var others []string
	for _, other := range s.initialMembers {
		if other != m {
			others = append(others, other.url)
		}
	}
	run(s.t, kvorum, "rejoin", "--data-dir="+m.dir, "--join="+strings.Join(others, ","))
}

// recover stops all members, runs a printed command, and lets the others rejoin the new cluster.
func (s *scene) recover(command string, addOthers bool) {
	s.t.Helper()
	s.killAll(s.members...)
	argv := strings.Fields(command)
	if command == "" {
		argv = []string{"kvorum", "recover"}
	}
	for _, m := range s.members {
		if _, err := os.Stat(m.dir + "/table"); addOthers && err == nil && !slices.Contains(argv, m.dir) {
			argv = append(argv, m.dir)
		}
		s.logs[m] += m.Log.String()
	}
	target := filepath.Join(s.t.TempDir(), "recovered")
	out, err := exec.Command(kvorum, append(argv[1:], "--data-dir="+target)...).CombinedOutput()
	for _, choice := range historyChoice.FindAllSubmatch(out, -1) {
		// The directories have several lineages. The operator chooses that of the member without a failure.
		if argv = strings.Fields(string(choice[1])); err != nil && slices.Contains(argv, s.members[len(s.members)-1].dir) {
			out, err = exec.Command(kvorum, argv[1:]...).CombinedOutput()
		}
	}
	if err != nil {
		s.t.Fatalf("%s: %v\n%s", argv, err, out)
	}

	// The new cluster starts on the host whose data was chosen.
	chosen := slices.IndexFunc(s.members, func(m *clusterMember) bool { return bytes.Contains(out, []byte("\n"+m.dir+" is the best")) })
	s.recovered = s.members[max(chosen, 0)]
	s.recovered.dir = target
	if bytes.Contains(out, []byte("remove --replica")) {
		s.initialMembers = append(slices.Clone(s.initialMembers[1:]), s.recovered) // and the first member becomes the read replica
	}
	s.launch(s.recovered)
	s.awaitReady(s.recovered)
	for _, m := range s.members {
		if m == s.recovered {
			continue
		}
		run(s.t, kvorum, "rejoin", "--data-dir="+m.dir, "--join="+s.recovered.url)
		s.launch(m)
		s.awaitReady(m)
	}
}

// whole reports whether all members run in one cluster, and have the same keys, including one unless it is "".
func (s *scene) whole(key string) bool {
	var histories, keys []string
	for _, m := range s.members {
		if !m.Running() || !strings.Contains(m.Log.String(), "ready to ") {
			return false
		}
		if m == s.witness {
			continue
		}
		own := keysAt(m)
		if own == nil || key != "" && !slices.Contains(own, key) {
			return false
		}
		histories, keys = append(histories, s.lineage(m).ID.String()), append(keys, fmt.Sprint(own))
	}
	if len(slices.Compact(histories)) != 1 || len(slices.Compact(keys)) != 1 {
		return false
	}
	list, voters := s.members[0].list(s.t), 0
	for _, m := range list {
		if !m.IsLearner && m.Name != "" {
			voters++
		}
	}
	return voters == 3 && len(list) == len(s.members)
}
