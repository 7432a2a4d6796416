//go:build process

package reference

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/network"
	"github.com/kvorum/kvorum/internal/testenv/program"
)

// firstValidity is the lifetime of the first client certificate. All clients must start within it.
const firstValidity = 45 * time.Second

// years is a deployment whose clients and proxy are never restarted.
type years struct {
	*deployment

	// The clients' endpoints. Each leads to one member, like a DNS name that the operator updates.
	names []string

	certFile, keyFile string    // of the team that connects to the members
	firstExpiry       time.Time // of that certificate
	fleets            []*fleet

	machines uint64  // number of machines that have had a member
	founder  *member // the member that has bootstrapped the cluster
}

// TestYears takes a secured cluster through the procedures of its years. After each, every client must be current within
// testTimeout, and the cluster must have every write that was acknowledged.
func TestYears(t *testing.T) {
	testenv.Campaign(t)
	y := startYears(t)
	began := time.Now()
	for round, procedure := range []struct {
		name string
		run  func()
	}{
		{"start the clients", func() {}},
		{"renew the client certificate", y.renewCertificate},
		{"rotate the CA", y.rotateWithClients},
		{"rotate it again", y.rotateWithClients},
		{"restart the members", y.restartMembers},
		{"replace the first member, which boots again", y.retireFounder},
		{"restart the cluster beside it", y.restartBesideFounder},
		{"update its name", y.forgetFounder},
		{"replace the second member", func() { y.pointName(1, y.replaceOldest()) }},
		{"replace the third member", func() { y.pointName(2, y.replaceOldest()) }},
		{"rotate the CA of the new members", y.rotateWithClients},
		{"restore to empty disks", y.restoreElsewhere},
		{"rotate the CA of the restored cluster", y.rotateWithClients},
	} {
		procedure.run()
		done := time.Now()
		for _, f := range y.fleets {
			f.awaitCurrent(y.root, round+1)
		}
		took := time.Since(done)
		t.Logf("%v: %s; the clients are current after %.1f s", time.Since(began).Round(time.Second), procedure.name, took.Seconds())
		if took > testTimeout {
			t.Errorf("that is more than %v", testTimeout)
		}
		y.root.mustRun(y.proxy.process)
		y.checkWrites()
	}
}

func startYears(t *testing.T) *years {
	d := newDeployment(t, shortTiming, program.Current(t))
	y := &years{
		deployment: d, machines: uint64(len(d.members)), founder: d.members[0],
		certFile: filepath.Join(d.dir, "shop.crt"), keyFile: filepath.Join(d.dir, "shop.key"),
	}
	d.bootstrap()
	d.addUser("operator", "system:monitor", "system:maintain", "system:backup")
	var endpoints []string
	for _, m := range d.members {
		name := d.network.ListenOpaque(t, m.clientAddr(), func(net.Conn) network.Way { return network.Way{} })
		y.names, endpoints = append(y.names, name), append(endpoints, "https://"+name)
	}
	proxyURL, dns := d.startProxy(endpoints)
	direct, proxied := d.addTeam("shop", dns), d.addTeam("billing", dns)
	direct.session.endpoints, direct.session.certFile, direct.session.keyFile = endpoints, y.certFile, y.keyFile
	proxied.session.endpoints, proxied.session.caFile = []string{proxyURL}, ""

	for _, team := range []*team{direct, proxied} {
		d.root.run("quota set %s --keys 100000", team.prefix()) // the programs write a new key each time
	}
	y.issueCertificate(firstValidity)
	y.firstExpiry = time.Now().Add(firstValidity)
	y.fleets = []*fleet{startFleet(direct.client(t)), startFleet(proxied.client(t))}
	return y
}

func (m *member) clientAddr() string { return strings.TrimPrefix(m.url, "https://") }

func (y *years) pointName(name int, m *member) { y.network.Redirect(y.names[name], m.clientAddr()) }

// issueCertificate replaces the files of the clients that have a certificate.
func (y *years) issueCertificate(validity time.Duration) {
	dir := y.t.TempDir()
	y.root.run("cert client shop --data-dir %s --dir %s --validity %v", y.members[0].dataDir, dir, validity)
	for _, file := range []string{y.keyFile, y.certFile} {
		y.install(filepath.Join(dir, filepath.Base(file)), file)
	}
}

// renewCertificate follows docs/guides/tls.md when doctor warns. The members restart after the former certificate has expired,
// because only a new connection shows which one a client uses.
func (y *years) renewCertificate() {
	y.operator.retry("a warning of doctor", func(context.Context) error {
		out, _ := y.operator.try("doctor") // a finding sets the exit code
		if !strings.Contains(out, `The client certificate of "shop"`) {
			return fmt.Errorf("it reports %s", out)
		}
		return nil
	})
	y.issueCertificate(365 * 24 * time.Hour)
	y.monitor.outlive(time.Until(y.firstExpiry))
	y.restartMembers()
}

// rotateWithClients follows docs/reference/tls.md, including the steps for clients with certificates.
func (y *years) rotateWithClients() {
	y.beginRotation()
	y.issueCertificate(365 * 24 * time.Hour)
	y.distributeCA()
	y.root.run("cert rotate --finish --force --data-dir %s", y.members[0].dataDir)
	y.setMembers(y.members) // the operators' clients for HTTP and gRPC read ca.crt only once
	y.store.Close()
	y.store = y.root.connect()
}

// setMembers changes which members the operators use.
func (y *years) setMembers(members []*member) {
	y.mu.Lock()
	y.members = members
	y.mu.Unlock()
	y.root, y.operator = y.session("root"), y.session("operator")
}

// addMachine configures a member on a new machine.
func (y *years) addMachine() *member {
	y.machines++
	m := y.addMember(y.machines, y.root.program)
	y.setMembers(y.members)
	return m
}

// replaceOldest kills the oldest member, and replaces it as docs/guides/members.md describes, except in the clients' endpoints.
func (y *years) replaceOldest() (successor *member) {
	dead := y.members[0]
	dead.process.Kill()
	y.setMembers(y.members[1:])
	y.root.run("member remove %s", dead.name)
	successor = y.addMachine()
	y.join(successor)
	return successor
}

// retireFounder replaces the first member. Its machine then boots with an erased directory, while the clients' name still
// leads there, and bootstraps a cluster with the same ID. That cluster has the CA and no users, so it accepts every write.
func (y *years) retireFounder() {
	m, authority := y.founder, filepath.Join(y.dir, "authority.pem")
	y.install(filepath.Join(m.dataDir, "tls", "authority.pem"), authority)
	y.replaceOldest()
	y.root.must(os.RemoveAll(m.dataDir))
	m.args = slices.DeleteFunc(m.args, func(arg string) bool { return strings.HasPrefix(arg, "--initial-root-password-file") })
	m.args = append(m.args, "--authority-file="+authority)
	y.start(&m.server)
}

// restartBesideFounder stops all members for a while, in which only the founder's cluster responds.
func (y *years) restartBesideFounder() {
	for _, m := range y.members {
		m.process.Kill()
	}
	y.monitor.outlive(2 * requestTimeout)
	for _, m := range y.members {
		y.launch(&m.server)
	}
	y.awaitHealth()
}

// forgetFounder checks that no client has written to the founder's cluster, and completes the replacement.
func (y *years) forgetFounder() {
	anonymous := *y.root
	anonymous.endpoints = []string{y.founder.url}
	foreign := anonymous.connect()
	defer foreign.Close()
	if r := y.root.get(foreign, "", clientv3.WithPrefix()); r.Header.Revision != 1 {
		y.t.Errorf("the retired member is at revision %d, and has the keys %v", r.Header.Revision, r.Kvs)
	}
	y.pointName(0, y.members[len(y.members)-1])
	y.founder.process.Kill()
}

// restoreElsewhere loses all machines, and with them the CA. It follows docs/guides/backup.md on new ones.
func (y *years) restoreElsewhere() {
	saved := make([]int, len(y.fleets))
	for i, f := range y.fleets {
		saved[i] = len(f.acknowledged())
	}
	y.awaitBackup()
	for _, m := range y.members {
		m.process.Kill()
	}
	y.setMembers(nil)
	first := y.addMachine()
	y.operator.run("restore %s --data-dir %s", y.backups(), first.dataDir)
	for i, f := range y.fleets {
		f.mayBeLost = f.acknowledged()[saved[i]:]
	}
	y.start(&first.server)
	y.distributeCA()
	y.issueCertificate(365 * 24 * time.Hour)
	y.join(y.addMachine(), y.addMachine())
	for i, m := range y.members {
		y.pointName(i, m)
	}
}

// checkWrites checks that the cluster has the acknowledged writes of the Go programs.
func (y *years) checkWrites() {
	for _, f := range y.fleets {
		missing := map[string]bool{}
		for _, key := range f.acknowledged() {
			missing[key] = !slices.Contains(f.mayBeLost, key)
		}
		for _, kv := range y.root.get(y.store, f.team.prefix(), clientv3.WithPrefix(), clientv3.WithKeysOnly()).Kvs {
			delete(missing, string(kv.Key))
		}
		var lost []error
		for key, required := range missing {
			if required {
				lost = append(lost, fmt.Errorf("%s was acknowledged, but the cluster lacks it", key))
			}
		}
		y.root.must(errors.Join(lost...))
	}
}
