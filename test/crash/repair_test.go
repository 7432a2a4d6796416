//go:build process

package crash

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// largeRows returns the largest file of rows of a site.
func (s site) largeRows(t *testing.T) string {
	return largest(t, filepath.Join(s.dir, "table", "table-*", "*.sst"))
}

// The damage is in a large value, which a start does not read. No client reads it either.
func TestDamagedBlock_StopsASingleMember(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	s := newSite(t)
	all := s.session(t, nil, 50, 100_000, syscall.SIGTERM)
	s.session(t, nil, 0, 0, syscall.SIGTERM) // saves the beginnings of the values
	file := s.largeRows(t)
	for _, finder := range []string{"verification", "client"} {
		edit(t, file, flipMiddle)
		p := s.start(t)
		if p.serves(t) && finder == "client" {
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
			if _, err := s.client(t).Get(ctx, "key/", clientv3.WithPrefix()); err == nil {
				t.Error("the damaged value was served")
			}
			cancel()
		}
		if code := p.ExitCode(t); code != 1 {
			t.Errorf("found by %s: exit code %d", finder, code)
		}
		for _, says := range []string{"this member stops serving", file, "only member", "kvorum recover " + s.dir} {
			if !strings.Contains(p.Log.String(), says) {
				t.Errorf("found by %s: the log does not contain %q:\n%s", finder, says, p.Log)
			}
		}
		if finder == "verification" { // from now on, starts are refused
			before := exactContents(t, s.dir)
			if lost, output := s.wantRefused(t, s.start(t), before, all); lost > 0 {
				t.Errorf("recover has not used the log:\n%s", output)
			}
		}

		edit(t, file, flipMiddle) // the file is put back
		p = s.start(t)
		p.ready(t, s.client(t))
		wantWritten(t, s.client(t), all)
		must(t, p.Process.Signal(syscall.SIGTERM))
		p.ExitCode(t)
	}
}

// repairFlags are clusterFlags without early snapshots, which would replace a damaged table by accident.
var repairFlags = []string{"--heartbeat-interval=50", "--election-timeout=500", "--logger=zap"}

func (c *cluster) wantRepaired(t *testing.T, m *clusterMember, all []written) {
	t.Helper()
	c.awaitLog(m, "repaired the storage engine")
	m.ready(t, m.client)
	wantWritten(t, m.client, all)
	if id := c.status(m).Header.MemberId; id != m.id {
		t.Errorf("member %x has become %x", m.id, id)
	}
}

func TestDamagedTable_IsRepairedFromAnotherMember(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	c := newCluster(t, 3, repairFlags)
	all := writeRandom(t, c.c, nil, 50, 100_000)
	m := c.leader()
	c.stop(m)
	c.start(m, "new") // saves the beginnings of the values
	m.ready(t, m.client)
	c.stop(m)

	// Found by the verification, while the member runs.
	file := m.largeRows(t)
	edit(t, file, flipMiddle)
	damaged, err := os.ReadFile(file)
	must(t, err)
	c.start(m, "new")
	c.wantRepaired(t, m, all)
	kept, _ := filepath.Glob(filepath.Join(m.dir, "table.damaged", "*", filepath.Base(file)))
	if b, err := os.ReadFile(strings.Join(kept, "")); err != nil || !slices.Equal(b, damaged) {
		t.Errorf("the damaged file was not kept: %v", err)
	}
	c.awaitLog(m, "this member stops serving", file)

	// Found at the start. The member knows no addresses, and its log is behind the copy.
	m.Kill()
	must(t, os.RemoveAll(filepath.Join(m.dir, "table")))
	all = writeRandom(t, c.c, all, 30, 10)
	own := []string{"--name=" + m.name, "--initial-advertise-peer-urls=" + m.url}
	m.process = m.site.start(t, slices.Concat(c.flags, own)...)
	c.wantRepaired(t, m, all)
	wantWritten(t, m.client, writeRandom(t, m.client, all, 1, 10))
	c.wantEqual()
}

// The last writes are only in the logs of the damaged member and of one that is lost. So the repair
// must keep the log, and must work without a quorum, from a member that is behind.
func TestDamagedTable_RepairKeepsTheLog(t *testing.T) {
	testenv.Campaign(t)
	t.Parallel()
	c := newCluster(t, 3, repairFlags)
	damaged, behind, lost := c.members[0], c.members[1], c.members[2]
	all := writeRandom(t, c.c, nil, 10, 10)
	c.wantEqual()
	c.stop(behind)
	all = writeRandom(t, damaged.client, all, 10, 10)
	term := c.status(damaged).RaftTerm
	lost.Kill()
	damaged.Kill()
	must(t, os.Remove(only(t, filepath.Join(damaged.dir, "table", "marker.*"))))

	before := exactContents(t, damaged.dir)
	c.start(damaged, "new")
	if code := damaged.ExitCode(t); code != 1 || !strings.Contains(damaged.Log.String(), "no other member provided") {
		t.Errorf("without other members, it ended with %d:\n%s", code, damaged.Log)
	}
	wantUnchanged(t, damaged.dir, before)

	c.start(behind, "new")
	c.start(damaged, "new")
	c.wantRepaired(t, damaged, all)
	wantWritten(t, behind.client, all)
	if now := c.status(damaged).RaftTerm; now <= term {
		t.Errorf("a leader was elected in term %d, after term %d", now, term)
	}
}

func TestDamagedTable_IsRepairedBesideAWitness(t *testing.T) {
	testenv.Campaign(t)
	t.Parallel()
	c, witness := newWitnessCluster(t)
	first, second := c.members[0], c.members[1]
	all := writeRandom(t, c.c, nil, 10, 10)
	for _, m := range []*clusterMember{witness, second} {
		m.Kill()
		must(t, os.RemoveAll(filepath.Join(m.dir, "table")))
	}
	c.joinWitness(witness, first)
	c.awaitLog(witness, "ready to vote")
	c.join(second, "--join="+first.peer)
	c.wantRepaired(t, second, all)

	first.Kill()
	wantWritten(t, second.client, writeRandom(t, second.client, all, 1, 10))
}

// failsToWrite waits until a server no longer acknowledges writes.
func (p *process) failsToWrite(t *testing.T, c *clientv3.Client) {
	t.Helper()
	wait.For(t, "the loss to be logged", func() bool {
		return strings.Contains(p.Log.String(), "data directory is lost")
	})
	wait.For(t, "writes to fail", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := c.Put(ctx, "late", "")
		return err != nil
	})
}

// awaitOpenTable waits until the server has opened all files of its table. It does that shortly after
// a flush, of which there are some at the start.
func (p *process) awaitOpenTable(t *testing.T, s site) {
	t.Helper()
	tables := func() []string { names, _ := filepath.Glob(filepath.Join(s.dir, "table/*/*.sst")); return names }
	wait.For(t, "the files of the table to be open", func() bool {
		before := tables()
		time.Sleep(300 * time.Millisecond)
		descriptors, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", p.Process.Pid))
		closed := slices.Clone(before)
		for _, fd := range descriptors {
			name, _ := os.Readlink(fd)
			closed = slices.DeleteFunc(closed, func(table string) bool { return table == name })
		}
		return len(before) > 0 && len(closed) == 0 && slices.Equal(before, tables())
	})
}

func TestLostDirectory_StopsWritesButNotSnapshots(t *testing.T) {
	testenv.Campaign(t)
	t.Parallel()
	remove := func(pattern string) func(*testing.T, site) {
		return func(t *testing.T, s site) {
			names, _ := filepath.Glob(filepath.Join(s.dir, pattern))
			for _, name := range names {
				must(t, os.RemoveAll(name))
			}
		}
	}
	for name, lose := range map[string]func(*testing.T, site){
		"emptied":          remove("*"),
		"segments deleted": remove("wal/*.wal"),
		"replaced": func(t *testing.T, s site) {
			other := s.copied(t)
			must(t, os.RemoveAll(s.dir))
			must(t, os.Rename(other.dir, s.dir))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSite(t)
			all := s.session(t, nil, 30, 100_000, syscall.SIGTERM)
			p, c := s.start(t), s.client(t)
			p.ready(t, c)
			all = writeRandom(t, c, all, 10, 10)
			p.awaitOpenTable(t, s)
			lose(t, s)
			before := exactContents(t, s.dir)
			p.failsToWrite(t, c)
			wait.For(t, "doctor to report the loss", func() bool {
				doctor := start(t, kvorum, "doctor", "--endpoints", s.addr)
				return doctor.ExitCode(t) == 1 && strings.Contains(doctor.Log.String(), "has lost its data directory")
			})

			file, to := filepath.Join(t.TempDir(), "saved.db"), newSite(t)
			for _, arguments := range [][]string{
				{"save", file, "--endpoints", s.addr}, {"restore", file, "--data-dir", to.dir},
			} {
				if command := start(t, append([]string{kvorum, "snapshot"}, arguments...)...); command.ExitCode(t) != 0 {
					t.Fatalf("%s\n%s", command.Log, p.Log)
				}
			}
			to.start(t).ready(t, to.client(t))
			wantWritten(t, to.client(t), all)

			must(t, p.Process.Signal(syscall.SIGTERM))
			if code := p.ExitCode(t); code != 1 {
				t.Errorf("exit code %d:\n%s", code, p.Log)
			}
			if name == "replaced" {
				wantUnchanged(t, s.dir, before)
			}
		})
	}
}

func TestLostDirectory_OtherMembersContinue(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	c := newCluster(t, 3, clusterFlags)
	m := c.leader()
	must(t, os.Rename(m.dir, m.dir+".moved"))
	m.failsToWrite(t, m.client)
	other := c.others(m)[0].client
	wantWritten(t, other, writeRandom(t, other, nil, 5, 10))

	wait.For(t, "doctor to report the loss at another member, without blaming the network", func() bool {
		doctor := start(t, kvorum, "doctor", "--endpoints", c.others(m)[0].addr)
		return doctor.ExitCode(t) == 1 && strings.Contains(doctor.Log.String(), "has lost its data directory") &&
			!strings.Contains(doctor.Log.String(), "firewalls")
	})
}

func TestLostDirectory_AllowsALoginForTheSnapshot(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	s := newSite(t)
	p, c := s.start(t, "--bcrypt-cost=4"), s.client(t)
	p.ready(t, c)
	command := func(arguments ...string) *process {
		return start(t, slices.Concat([]string{kvorum, "--endpoints", s.addr}, arguments)...)
	}
	for _, arguments := range [][]string{{"user", "add", "root:secret"}, {"auth", "enable"}} {
		if done := command(arguments...); done.ExitCode(t) != 0 {
			t.Fatal(done.Log)
		}
	}
	p.awaitOpenTable(t, s)
	must(t, os.RemoveAll(s.dir))
	wait.For(t, "writes to stop", func() bool { return command("--user", "root:secret", "put", "k", "v").ExitCode(t) != 0 })

	file := filepath.Join(t.TempDir(), "saved.db")
	if wrong := command("--user", "root:wrong", "snapshot", "save", file); wrong.ExitCode(t) == 0 {
		t.Error("a wrong password is accepted")
	}
	if save := command("--user", "root:secret", "snapshot", "save", file); save.ExitCode(t) != 0 {
		t.Errorf("%s\n%s", save.Log, p.Log)
	}
}

// Versions up to 0.4.0 store the history ID only in the table.
func TestDamagedTable_IsRepairedWithoutAHistoryFile(t *testing.T) {
	testenv.Campaign(t)
	t.Parallel()
	c := newCluster(t, 3, repairFlags)
	m := c.members[0]
	all := writeRandom(t, m.client, nil, 10, 10)
	damage := func() {
		c.stop(m)
		must(t, os.Remove(filepath.Join(m.dir, "wal", "history")))
		must(t, os.RemoveAll(filepath.Join(m.dir, "table")))
	}
	damage()
	c.start(m, "new")
	c.wantRepaired(t, m, all)

	// The other members bootstrap a new cluster with the same IDs.
	damage()
	for _, other := range c.others(m) {
		other.Kill()
		must(t, os.RemoveAll(other.dir))
	}
	for _, other := range c.others(m) {
		c.start(other, "new")
	}
	other := c.others(m)[0]
	other.ready(t, other.client)
	writeRandom(t, other.client, nil, 50, 10)
	c.start(m, "new")
	if code := m.ExitCode(t); code != 1 || !strings.Contains(m.Log.String(), "may belong to another cluster") {
		t.Errorf("beside another cluster, the member exited with %d:\n%s", code, m.Log)
	}
}

// This damage is found only when the log is opened, after the member has registered its metrics.
func TestOutdatedTable_IsRepaired(t *testing.T) {
	testenv.Campaign(t)
	t.Parallel()
	c := newCluster(t, 3, clusterFlags)
	m := c.members[0]
	c.stop(m)
	table, outdated := filepath.Join(m.dir, "table"), filepath.Join(t.TempDir(), "table")
	must(t, os.CopyFS(outdated, os.DirFS(table)))
	all := writeRandom(t, c.others(m)[0].client, nil, 60, 10)
	c.start(m, "new")
	c.awaitLog(m, "received snapshot")
	c.wantEqual()
	c.stop(m)

	must(t, os.RemoveAll(table))
	must(t, os.Rename(outdated, table))
	c.start(m, "new")
	c.wantRepaired(t, m, all)
}
