//go:build process

package compat

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/system/datadir"
	"github.com/kvorum/kvorum/internal/system/host"
	"github.com/kvorum/kvorum/internal/testenv"
	builds "github.com/kvorum/kvorum/internal/testenv/program"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// The failure matrix of a swap: in each phase, each fault strikes each of three members, and the operator then either
// continues or rolls back. Besides starting and stopping programs, the operator runs only commands that kvorum prints.
// The members must end with one lineage and every acknowledged write, unless the operator chose to discard it.
var (
	swapPhases = []string{"forwarding", "voting", "transferring", "serving"}
	swapFaults = []string{"lost", "reverted", "emptied", "damaged", "full", "late"}
)

type swapCell struct {
	phase, fault string
	victim       int // Members are swapped in the order 1, 2, 3.
	direction    string
}

func TestFailureMatrix_SwapSample(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	swapCell{"forwarding", "damaged", 2, "continue"}.run(t)
	swapCell{"transferring", "late", 1, "continue"}.run(t)
	swapCell{"serving", "late", 2, "rollback"}.run(t)
}

func TestFailureMatrix_Swap(t *testing.T) {
	testenv.Campaign(t)
	var cells []swapCell
	for _, phase := range swapPhases {
		for _, fault := range swapFaults {
			for victim := range 3 {
				cells = append(cells, swapCell{phase, fault, victim + 1, "continue"}, swapCell{phase, fault, victim + 1, "rollback"})
			}
		}
	}
	for _, cell := range testenv.Sample(t, 12, cells) {
		cell.run(t)
	}
}

func (cell swapCell) run(t *testing.T) {
	t.Run(fmt.Sprintf("%s,m%d-%s,%s", cell.phase, cell.victim, cell.fault, cell.direction), func(t *testing.T) {
		t.Parallel()
		d := &swapDrill{swapCluster: newSwapCluster(t, builds.Etcd(t, "server"), 3)}
		victim := d.members[cell.victim-1]
		if cell.fault == "full" {
			d.mountDisk(victim)
		}
		d.reach(cell.phase, victim)
		d.inject(cell.fault, victim)

		finish, members := d.finishSwap, d.members
		if cell.direction == "rollback" {
			finish = d.rollBack
		}
		// After a rollback, replacing a member without intact data is a procedure of etcd.
		leftToEtcd := cell.direction == "rollback" && (cell.fault == "emptied" || cell.fault == "damaged")
		if cell.fault == "lost" || cell.fault == "late" || leftToEtcd {
			victim.Kill()
			members = slices.DeleteFunc(slices.Clone(members), func(m *swapMember) bool { return m == victim })
		}
		finish(members)
		d.write(members[0])
		if cell.fault == "late" {
			d.returnLate(victim, members)
			members = d.members
			finish(members)
		}
		d.verify(members)
	})
}

// swapDrill is a cluster with its operator.
type swapDrill struct {
	*swapCluster
	written       []string // the keys of acknowledged writes
	sinceTakeover []string // those that --discard-changes gives up
	revision      int64
}

const intactValue, damagedValue = "AMOUNT-1000", "AMOUNT-9000"

func (d *swapDrill) write(m *swapMember) (key string) {
	key = fmt.Sprint("/drill/", rand.Text())
	client := d.connect("root", m)
	wait.For(d.t, "a write at "+m.name, func() bool {
		ctx, cancel := context.WithTimeout(d.t.Context(), time.Second)
		defer cancel()
		r, err := client.Put(ctx, key, intactValue)
		if err == nil {
			d.written, d.revision = append(d.written, key), r.Header.Revision
		}
		return err == nil
	})
	return key
}

// startWithData starts etcd, and waits until each database has a key.
func (d *swapDrill) startWithData() {
	d.run(d.etcd, d.members...)
	d.write(d.members[0])
	for _, m := range d.members {
		wait.For(d.t, "the database of "+m.name, func() bool {
			db, _ := os.ReadFile(m.dir + "/member/snap/db")
			return bytes.Contains(db, []byte(intactValue))
		})
	}
	d.fill(1) // etcd has now finished the transaction with that key.
}

// reach kills the victim as soon as the swap is in a phase.
func (d *swapDrill) reach(phase string, victim *swapMember) {
	defer func() { victim.Kill() }()
	first, second := d.members[0], d.members[1]
	d.startWithData()
	d.run(d.kvorum, first)
	d.write(second)
	if phase == "forwarding" {
		return
	}
	second.Kill()
	d.start(second, d.kvorum)
	switch phase {
	case "voting":
		first.AwaitOutput(d.t, logFenced)
	case "transferring":
		second.AwaitOutput(d.t, logReplaced)
	case "serving":
		d.sinceTakeover = append(d.sinceTakeover, d.write(second))
	}
}

func (d *swapDrill) inject(fault string, m *swapMember) {
	switch fault {
	case "lost", "late":
		return
	case "reverted":
		m.program = d.etcd
	case "emptied":
		want(d.t, os.RemoveAll(m.dir))
	case "damaged":
		d.damage(m)
	case "full":
		d.fillDisk(m)
	}
	d.restart(m)
}

// restart starts the previous program of a member, and waits until it has read its data directory or exited.
func (d *swapDrill) restart(m *swapMember) {
	d.start(m, m.program)
	started := regexp.MustCompile(`serving peer traffic|"next"|"remedy"|free space|` + logReady)
	wait.For(d.t, m.name+" to start or fail", func() bool { return !m.Running() || started.MatchString(m.Log.String()) })
}

// damage changes a value in the database of etcd, wherever that is now. etcd has no checksum that would show it.
func (c *swapCluster) damage(m *swapMember) {
	want(c.t, filepath.WalkDir(m.dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.Name() != "db" {
			return err
		}
		db, err := os.ReadFile(path)
		return errors.Join(err, os.WriteFile(path, bytes.ReplaceAll(db, []byte(intactValue), []byte(damagedValue)), 0o600))
	}))
}

func (c *swapCluster) mountDisk(m *swapMember) {
	if err := testenv.MountDisk(c.t, filepath.Dir(m.dir), 500); err != nil {
		testenv.Missing(c.t, "%v", err)
	}
}

func (m *swapMember) ballast() string { return filepath.Join(filepath.Dir(m.dir), "ballast") }

func (c *swapCluster) fillDisk(m *swapMember) {
	free := host.Look(filepath.Dir(m.dir)).DiskFree
	want(c.t, exec.Command("fallocate", "-l", fmt.Sprint(free-64<<10), m.ballast()).Run())
}

// paste runs the last command in a text that matches a pattern. It returns false if there is none.
func (d *swapDrill) paste(m *swapMember, text, pattern string) bool {
	all := regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1)
	if len(all) == 0 {
		return false
	}
	m.Kill()
	command := all[len(all)-1][1]
	out, err := d.command(strings.Fields(command)...)
	d.t.Logf("%s$ kvorum %s\n%s", m.name, command, out)
	if err != nil {
		d.t.Fatal(err)
	}
	return true
}

// finishSwap runs kvorum on the members, and follows their logs until all of them serve.
func (d *swapDrill) finishSwap(members []*swapMember) {
	wait.For(d.t, "the end of the swap", func() bool {
		serving := 0
		for _, m := range members {
			running, log := m.Running(), m.Log.String()
			otherLost := len(members) < len(d.members) || slices.ContainsFunc(members, func(other *swapMember) bool {
				return datadir.IsNew(other.dir) && !datadir.HasEtcdData(other.dir)
			})
			switch {
			case m.program == d.etcd:
			case noSpace.MatchString(log) && os.Remove(m.ballast()) == nil:
			case running && strings.Contains(log, logReady):
				serving++
				continue
			case otherLost && d.paste(m, log, stuckRemedy):
			case running:
				continue
			default: // A supervisor restarts it.
				d.paste(m, log, "`kvorum (rejoin[^`]*)`")
			}
			m.Kill()
			d.start(m, d.kvorum)
		}
		return serving == len(members)
	})
}

var noSpace = regexp.MustCompile(`disk may be too small|no space left|free space|disk is (almost )?full`)

const stuckRemedy = "(?:has not sent its data|clients are waiting).*`kvorum (rollback-to-etcd[^`]*)`"

// rollBack follows the manual: stop kvorum everywhere, run one command on each member, and start etcd.
func (d *swapDrill) rollBack(members []*swapMember) {
	var stopped []*swapMember
	for _, m := range members {
		if m.program == d.kvorum {
			m.Kill()
		}
	}
	for _, m := range members {
		want(d.t, os.RemoveAll(m.ballast()))
		out, err := d.command("rollback-to-etcd", m.dir) // It must also be harmless on a member that runs etcd.
		if err != nil {
			if !d.paste(m, out, "`kvorum (rollback-to-etcd[^`]*--discard-changes)`") {
				d.t.Fatalf("%s: %v: %s", m.name, err, out)
			}
			d.written = slices.DeleteFunc(d.written, func(key string) bool { return slices.Contains(d.sinceTakeover, key) })
		}
		// etcd exits a moment after a member has asked it to.
		if !m.Running() || strings.Contains(m.Log.String(), "permanently removed") {
			stopped = append(stopped, m)
		}
	}
	d.run(d.etcd, stopped...)
}

// returnLate starts a member that has missed everything. It must neither stop the others nor serve stale data.
func (d *swapDrill) returnLate(m *swapMember, others []*swapMember) {
	d.restart(m)
	key := d.write(others[0])
	ctx, cancel := context.WithTimeout(d.t.Context(), time.Second)
	defer cancel()
	if r, err := d.connect("root", m).Get(ctx, key); err == nil && r.Count == 0 {
		d.t.Errorf("%s serves stale data", m.name)
	}
	d.awaitHealthy(others...)

	// Swapping a member again must not lose what etcd has committed since the rollback.
	if last := others[1]; last.program == d.etcd && strings.Contains(m.Log.String(), "has replaced etcd, but") {
		if out, _ := d.check(last); !strings.Contains(out, "has missed a rollback") {
			d.t.Errorf("import --check does not notice %s:\n%s", m.name, out)
		}
		d.mustRefuseSwap(last, "has missed a rollback")
	}
}

// mustRefuseSwap checks that kvorum exits with an error without becoming ready, and that etcd then starts again.
func (c *swapCluster) mustRefuseSwap(m *swapMember, text string, flags ...string) {
	c.t.Helper()
	c.start(m, c.kvorum, flags...)
	code, log := m.ExitCode(c.t), m.Log.String()
	if code != 1 || !strings.Contains(log, text) || strings.Contains(log, logForwarding) {
		c.t.Fatalf("%s exits with %d, want a refusal with %q", m.name, code, text)
	}
	want(c.t, os.RemoveAll(m.ballast()))
	c.start(m, c.etcd)
	m.AwaitOutput(c.t, logReady)
}

func (d *swapDrill) verify(members []*swapMember) {
	d.write(members[0])
	hash, history := d.hash(members[0], d.revision), lineage.OfStatus((*pb.StatusResponse)(d.status(members[0]))).ID
	for _, m := range members {
		if d.hash(m, d.revision) != hash || lineage.OfStatus((*pb.StatusResponse)(d.status(m))).ID != history {
			d.t.Errorf("%s has another history than %s", m.name, members[0].name)
		}
		client := d.connect("root", m)
		for _, key := range d.written {
			r, err := client.Get(d.t.Context(), key, clientv3.WithSerializable())
			if err != nil || r.Count != 1 || string(r.Kvs[0].Value) != intactValue {
				d.t.Errorf("%s has lost %s: %v, %v", m.name, key, r, err)
			}
		}
	}
}
