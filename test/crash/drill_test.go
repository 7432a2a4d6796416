//go:build process

package crash

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// Each drill causes a failure, and then runs only commands that kvorum prints. A failure of one member happens
// to one role. In a campaign it happens to each member in turn, also with etcd's flags and with the
// packages, and changes of the members take their usual time.
var allDrills = testenv.InCampaign()

// The roles in the cluster of the README.
const (
	firstMember = iota
	joinedMember
	witnessMember
)

// forEachMember runs a drill for one role or for all members, and verifies the cluster after each.
func forEachMember(t *testing.T, role int, failure func(*drill, *drillHost)) {
	t.Parallel()
	all := func(d *drill) {
		for i, h := range d.hosts {
			if allDrills || i == role {
				failure(d, h)
				d.verify()
			}
		}
	}
	t.Run("README", func(t *testing.T) { all(readmeDrill(t, "")) })
	if allDrills {
		t.Run("etcd", func(t *testing.T) { all(etcdDrill(t)) })
		t.Run("packages", func(t *testing.T) { all(packagedDrill(t, "")) })
	}
}

// rejoin runs the command in an output, and starts the server as before.
func (h *drillHost) rejoin(output string) {
	h.d.t.Helper()
	command := printed(h.d.t, output, "kvorum rejoin")
	if !strings.Contains(command, "--data-dir") && !h.packaged {
		command += " --name " + h.name // as the output says
	}
	h.sh(command)
	h.startReady()
}

func TestDrill_LostDisk(t *testing.T) {
	testenv.Full(t)
	forEachMember(t, firstMember, func(d *drill, h *drillHost) {
		h.Kill()
		h.sh("rm -r " + h.dir())
		d.write(d.other(h))
		h.start() // as systemd would
		log := h.fails(" is empty")
		if strings.Contains(log, "no new cluster is bootstrapped") { // the first member, whose CA is lost
			log = d.other(h).sh(printed(d.t, h.doctor("cannot start"), "kvorum join-token"))
		}
		h.rejoin(log)
	})
}

// doctor returns the output of doctor, which must find a problem that contains a text.
func (h *drillHost) doctor(text string) (out string) {
	h.d.t.Helper()
	wait.For(h.d.t, "doctor to report "+text, func() bool {
		var err error
		out, err = h.try("kvorum doctor")
		return err != nil && strings.Contains(strings.Join(strings.Fields(out), " "), text)
	})
	return out
}

// The others call too late to prevent the bootstrap. They cannot be authenticated, so they are only reported.
func TestDrill_FirstMemberMakesAnotherCA(t *testing.T) {
	testenv.Campaign(t)
	d := readmeDrill(t, "")
	m1, others := d.hosts[0], d.hosts[1:]
	m1.Kill()
	m1.sh("rm -r " + m1.dir())
	for _, h := range others {
		h.Pause(t)
	}
	m1.startReady()
	for _, h := range others {
		h.Resume()
	}
	m1.awaitLog("a member of a cluster with another CA")
	out := m1.doctor("receives connections from members of another cluster")
	m1.Kill()
	m1.rejoin(others[0].sh(printed(t, out, "kvorum join-token")))
	d.verify()
}

// The disk is from before a restart, so the others know a later run of the member.
func TestDrill_RollbackAcrossRestart(t *testing.T) {
	testenv.Full(t)
	forEachMember(t, joinedMember, func(d *drill, h *drillHost) {
		h.Kill()
		h.sh("cp -a " + h.dir() + " old")
		h.startReady()
		d.write(d.other(h))
		h.Kill()
		h.sh("rm -r " + h.dir())
		h.sh("mv old " + h.dir())
		h.start()
		h.fails("rolled back")
		h.start() // a restart does not forget it
		h.fails("found at an earlier start")
		advice := h.doctor("rolled back")
		if strings.Contains(advice, "Start it again") {
			d.t.Errorf("doctor advises a start that fails:\n%s", advice)
		}
		h.rejoin(advice)
	})
}

// The disk is a snapshot of the running machine, so only the leader knows that the member had more.
func TestDrill_RollbackWithinRun(t *testing.T) {
	testenv.Campaign(t)
	d := readmeDrill(t, "")
	m1, m2, witness := d.hosts[0], d.hosts[1], d.hosts[2]
	for _, h := range []*drillHost{witness, m2} {
		id, _, _ := strings.Cut(lineWith(t, d.ctl(m1, "member list"), ", m1, "), ",")
		if !strings.Contains(d.ctl(m1, "endpoint status"), ", true, ") {
			d.ctl(m2, "move-leader "+id)
		}
		h.Pause(t)
		h.sh("cp -a " + h.dir() + " old")
		h.Resume()
		// With the third member down, the writes are acknowledged by this one.
		third := map[*drillHost]*drillHost{witness: m2, m2: witness}[h]
		third.Kill()
		d.write(m1)
		d.write(m1)
		third.startReady()
		h.Kill()
		h.sh("rm -r " + h.dir())
		h.sh("mv old " + h.dir())
		h.start()
		h.rejoin(h.fails("entries that are not in its log"))
		if d.verify(); !allDrills {
			break
		}
	}
}

func lineWith(t *testing.T, output, text string) string {
	t.Helper()
	for line := range strings.Lines(output) {
		if strings.Contains(line, text) {
			return line
		}
	}
	t.Fatalf("no line with %q in:\n%s", text, output)
	return ""
}

// A copy of the machine starts at another address.
func TestDrill_Clone(t *testing.T) {
	testenv.Full(t)
	forEachMember(t, witnessMember, func(d *drill, h *drillHost) {
		clone := d.host(h.name, 10+len(d.written))
		h.Pause(d.t)
		clone.sh("cp -a " + filepath.Dir(h.dir()) + " .")
		h.Resume()
		d.write(d.other(h))
		clone.command = strings.NewReplacer(
			"--host "+h.address, "--host "+clone.address,
			"--listen-peer-urls https://"+h.address, "--listen-peer-urls https://0.0.0.0",
			"--listen-client-urls https://"+h.address, "--listen-client-urls https://0.0.0.0",
		).Replace(h.command)
		if h.packaged {
			clone.install(strings.TrimPrefix(h.command, "run-unit "))
			clone.paste("sed s/HOST=" + h.address + "/HOST=" + clone.address + "/ " + h.home +
				"/etc/etcd/etcd.conf >/etc/etcd/etcd.conf")
		}
		clone.start()
		clone.fails("copied from a member that is still running")
	})
}

func TestDrill_LostQuorum(t *testing.T) {
	testenv.Full(t)
	d := readmeDrill(t, "")
	m1, m2, witness := d.hosts[0], d.hosts[1], d.hosts[2]
	d.write(m2)
	for _, h := range d.hosts {
		h.Kill()
	}
	m1.sh("rm -r " + m1.dir())

	// The survivor has joined once, and keeps its flags.
	out := m2.sh("kvorum recover " + m2.dir() + " --data-dir 'recovered data'")
	m2.command += strings.TrimPrefix(printed(t, out, "kvorum server"), "kvorum server")
	m2.startReady()
	rejoin := m2.sh(printed(t, out, "kvorum join-token"))
	m1.rejoin(rejoin)
	witness.rejoin(rejoin)
	d.verify()
}

// The first member loses its disk, and has the CA in a file. It gets the same IDs and a trusted certificate again.
func TestDrill_FirstMemberBootstrapsAgain(t *testing.T) {
	testenv.Campaign(t)
	ca := t.TempDir()
	run(t, kvorum, "cert", "authority", "--dir", ca)
	d := readmeDrill(t, "--authority-file "+filepath.Join(ca, "authority.pem"))
	m1 := d.hosts[0]
	m1.Kill()
	m1.sh("rm -r " + m1.dir())
	d.write(d.hosts[1])
	m1.start()
	m1.rejoin(m1.fails("bootstrapped a second cluster"))
	d.verify()
}

// Two of three members start empty while the third is down.
func TestDrill_BootstrapTwice(t *testing.T) {
	testenv.Campaign(t)
	d := etcdDrill(t)
	m1, m2, m3 := d.hosts[0], d.hosts[1], d.hosts[2]
	d.write(m3)
	for _, h := range d.hosts {
		h.Kill()
	}
	for _, h := range []*drillHost{m1, m2} {
		h.sh("rm -r " + h.dir())
		h.start()
	}
	m1.ready()
	m2.ready()
	m3.start()
	log := m3.fails("bootstrapped or restored without it")
	if !m1.Running() || !m2.Running() {
		t.Fatal("the member that returned has stopped the majority")
	}

	// The data of m3 are the right ones.
	m1.Kill()
	m2.Kill()
	out := m3.sh(printed(t, log, "kvorum recover"))
	out = m3.sh(strings.Replace(printed(t, out, "kvorum recover"), "NEW-DIRECTORY", "recovered", 1))
	before, rest, _ := strings.Cut(m3.command, " --initial-cluster ") // as the output says
	_, rest, _ = strings.Cut(rest, " ")
	m3.command = before + " " + rest + strings.TrimPrefix(printed(t, out, "kvorum server"), "kvorum server")
	m3.startReady()
	m1.rejoin(out)
	m2.rejoin(out)
	d.verify()
}

// The machines are restored one after the other with the token of the running cluster, so they keep their IDs.
func TestDrill_RestoreOnAllMachines(t *testing.T) {
	testenv.Campaign(t)
	d := etcdDrill(t)
	m1, m2, m3 := d.hosts[0], d.hosts[1], d.hosts[2]
	file := filepath.Join(d.client.home, "snapshot.db")
	d.ctl(m1, "snapshot save "+file)
	d.ctl(m1, "put /drill/after-the-snapshot value")
	restore := func(h *drillHost) {
		h.Kill()
		h.sh("rm -r " + h.dir())
		h.sh("kvorum snapshot restore " + file + " " + d.bootstrapFlags(h))
		h.start()
	}
	restore(m1)
	m1.awaitLog("history ID mismatch")
	restore(m2)
	m1.ready()
	m2.ready()
	m3.fails("bootstrapped or restored without it")
	restore(m3)
	m3.ready()
	d.verify()
}

func TestDrill_PointInTimeRestore(t *testing.T) {
	testenv.Full(t)
	backups := t.TempDir()
	d := readmeDrill(t, "--backup-to "+backups)
	m1, m2, witness := d.hosts[0], d.hosts[1], d.hosts[2]
	revision := d.revision(m1)        // just after authentication was enabled
	d.ctl(m1, "del --prefix /drill/") // the mistake
	d.client.awaitSuccess("kvorum restore " + backups + " --data-dir trial --revision " + revision)
	for _, h := range d.hosts {
		h.Kill()
	}

	out := m1.sh("kvorum restore " + backups + " --name m1 --revision " + revision)
	m1.command += strings.TrimPrefix(printed(t, out, "kvorum server"), "kvorum server")
	m1.startReady()
	rejoin := m1.sh(printed(t, out, "kvorum join-token"))
	m2.rejoin(rejoin)
	witness.rejoin(rejoin)
	d.verify()

	password := strings.TrimSpace(m2.sh("kvorum reset-root-password"))
	if out, err := d.client.try("kvorum " + d.login + " --endpoints https://" + m2.address +
		":2379 get /drill/000"); err == nil {
		t.Fatalf("the old password still works: %s", out)
	}
	d.login = strings.Replace(d.login, "secret", password, 1)
	d.verify()
}
