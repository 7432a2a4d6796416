//go:build process

package crash

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/system/shell"
	"github.com/kvorum/kvorum/internal/testenv"
)

// A machine with the packages has their units and paths, in a mount namespace of its own. There is no systemd: the
// test starts a service with the variables and the command of its unit.

// packagedMounts precedes each script on such a machine. The working directory is the machine's home.
const packagedMounts = "mount --bind etc /etc && mount --bind systemd /usr/lib/systemd && mount --bind . /var/lib && " +
	"unset XDG_STATE_HOME || exit; "

var packagedScripts = map[string]string{
	"systemctl": `[ "$1" != enable ] || touch "/etc/systemd/system/multi-user.target.wants/$2.service"`,
	"run-unit": `unit=/usr/lib/systemd/system/$1.service
set -a; eval "$(sed -n 's/^Environment=//p' "$unit")"; . /etc/etcd/etcd.conf
exec $(sed -n 's|^ExecStart=/usr/bin/||p' "$unit")`,
}

// install installs the packages on a machine that is to run a unit.
func (h *drillHost) install(unit string) {
	t := h.d.t
	units, err := filepath.Abs("../../deploy/systemd")
	if err != nil {
		t.Fatal(err)
	}
	h.sh("mkdir -p etc/etcd etc/systemd/system/multi-user.target.wants systemd/system kvorum")
	h.sh("cp " + units + "/kvorum.service " + units + "/kvorum-witness.service systemd/system")
	h.sh("cp " + units + "/etcd.conf etc/etcd")
	h.sh("cp /etc/hosts etc")
	for name, script := range packagedScripts {
		if err := os.WriteFile(filepath.Join(h.home, name), []byte("#!/bin/sh\n"+script+"\n"), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	h.packaged, h.command = true, "run-unit "+unit
}

// paste runs a command line that may contain several commands.
func (h *drillHost) paste(line string) { h.sh("sh -c " + shell.Quote(line)) }

// packagedDrill is readmeDrill with the packages. All machines get the given variable.
func packagedDrill(t *testing.T, variable string) *drill {
	d := newDrill(t, "m1", "m2", "witness")
	m1, m2, witness := d.hosts[0], d.hosts[1], d.hosts[2]
	configure := func(h *drillHost, unit string, variables ...string) {
		h.install(unit)
		h.paste("printf '%s\\n' " + strings.Join(variables, " ") + " >>/etc/etcd/etcd.conf && systemctl enable " + unit)
	}
	configure(m1, "kvorum", variable, "ETCD_NAME=m1", "KVORUM_HOST="+m1.address)
	m1.startReady()
	configure(m2, "kvorum", variable)
	join := printed(t, m1.sh("kvorum join-token"), "printf")
	m2.paste(join)
	m2.startReady()
	words := strings.Fields(join)
	configure(witness, "kvorum-witness", words[3], words[4]) // KVORUM_JOIN and KVORUM_JOIN_TOKEN
	witness.witness = true
	witness.startReady()
	d.client.sh("cp " + m1.dir() + "/tls/ca.crt .")
	d.useGeneratedRoot()
	return d
}

func TestDrill_LostQuorumWithPackages(t *testing.T) {
	testenv.Campaign(t)
	backups := t.TempDir()
	d := packagedDrill(t, "KVORUM_BACKUP_TO="+backups)
	m1, m2, witness := d.hosts[0], d.hosts[1], d.hosts[2]
	d.write(m2)
	for _, h := range d.hosts {
		h.Kill()
	}
	m1.sh("rm -r " + m1.dir())
	out := m2.sh("kvorum recover /var/lib/kvorum/default --data-dir /var/lib/kvorum/recovered")
	m2.paste(printed(t, out, "echo"))
	m2.startReady()
	rejoin := m2.sh(printed(t, out, "kvorum join-token"))
	m1.rejoin(rejoin)
	witness.rejoin(rejoin)
	d.verify()

	// The restore finds the destination and the data directory of the service.
	revision := d.revision(m1)
	d.client.awaitSuccess("kvorum restore " + backups + " --data-dir trial --revision " + revision)
	for _, h := range d.hosts {
		h.Kill()
	}
	out = m1.sh("kvorum restore")
	m1.paste(printed(t, out, "systemctl"))
	m1.startReady()
	rejoin = m1.sh(printed(t, out, "kvorum join-token"))
	m2.rejoin(rejoin)
	witness.rejoin(rejoin)
	d.verify()
}
