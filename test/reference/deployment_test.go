//go:build process

package reference

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/harness"
	"github.com/kvorum/kvorum/internal/testenv/launch"
	"github.com/kvorum/kvorum/internal/testenv/network"
	"github.com/kvorum/kvorum/internal/testenv/port"
	"github.com/kvorum/kvorum/internal/testenv/program"
)

// A deployment is the servers, the teams and their operators. Its methods run on the goroutine of the top-level test.
type deployment struct {
	t       *testing.T
	timing  timing
	random  *rand.Rand
	monitor *monitor

	canMount bool

	dir     string // contains the backups, the clients' copy of ca.crt, and other files of the operators
	network *network.Network
	members []*member
	proxy   *server
	teams   []*team

	root     *session         // administers users, quotas and keys
	operator *session         // has only the built-in roles
	store    *clientv3.Client // logged in as root

	mu sync.Mutex // protects the members' field process, which the network reads
}

// A server is a member or the proxy, across its restarts.
type server struct {
	name      string
	program   string
	args      []string
	variables []string
	ready     string // what it logs when it serves
	process   *launch.Child
}

type member struct {
	server
	number  uint64 // identifies it in the network
	url     string // for clients
	dataDir string
}

func (d *deployment) backups() string { return filepath.Join(d.dir, "backups") }
func (d *deployment) caFile() string  { return filepath.Join(d.dir, "ca.crt") }

// newDeployment returns a deployment of three members that have not started.
func newDeployment(t *testing.T, timing timing, program string) *deployment {
	d := &deployment{
		t: t, timing: timing, random: rand.New(rand.NewPCG(testenv.Seed(t), 0)), monitor: newMonitor(t),
		dir: t.TempDir(), network: network.New(),
	}
	for number := range uint64(3) {
		d.addMember(number+1, program)
	}
	d.root, d.operator = d.session("root"), d.session("operator")
	return d
}

// deploy follows docs/guides/cluster-setup.md and docs/guides/teams.md. The members run the latest release, and everything else runs
// this source.
func deploy(t *testing.T, timing timing) *deployment {
	d := newDeployment(t, timing, program.Build(t, program.Last().Commit))
	d.mountDisk()
	d.bootstrap()

	d.addUser("operator", "system:monitor", "system:maintain", "system:backup")
	proxyURL, dns := d.startProxy(d.root.endpoints)
	direct, proxied := d.addTeam("shop", dns), d.addTeam("billing", dns)
	proxied.session.endpoints, proxied.session.caFile = []string{proxyURL}, ""
	d.teams = []*team{direct, proxied}
	return d
}

// session returns a session with all members as its endpoints.
func (d *deployment) session(user string) *session {
	s := &session{t: d.t, ctx: d.monitor.ctx, program: program.Current(d.t), caFile: d.caFile(), user: user}
	for _, m := range d.members {
		s.endpoints = append(s.endpoints, m.url)
	}
	s.variables = []string{"KVORUM_DIAL_TIMEOUT=10s"} // all clients start and log in at the same time
	if !d.timing.defaults {
		// The command timeout keeps its default ratio to the TTL of instances and locks.
		s.variables = append(s.variables, fmt.Sprint("KVORUM_COMMAND_TIMEOUT=", d.timing.lease/2))
	}
	return s
}

// addMember configures a member, whose peers reach it through the network.
func (d *deployment) addMember(number uint64, program string) *member {
	m := &member{number: number, url: "https://" + port.Free(d.t), dataDir: filepath.Join(d.t.TempDir(), "data")}
	peer := port.Free(d.t)
	advertised := d.network.ListenOpaque(d.t, peer, func(conn net.Conn) network.Way {
		return network.Way{From: d.caller(conn), To: number}
	})
	m.name, m.program, m.ready = fmt.Sprint("m", number), program, "ready to serve"
	identity := harness.Member{
		Name: m.name, DataDir: m.dataDir, ClientURL: m.url,
		PeerURL: "https://" + peer, AdvertisedPeerURL: "https://" + byName(advertised),
	}
	m.args = append([]string{"server"}, identity.Flags("--backup-to="+d.backups(), "--auto-compaction-retention=1h")...)
	if !d.timing.defaults {
		m.args = append(m.args, "--auth-token-ttl="+d.timing.token.String(), "--backup-changes-interval=1s", "--bcrypt-cost=4")
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.members = append(d.members, m)
	return m
}

// caller returns the number of the member that has opened a connection, or 0.
func (d *deployment) caller(conn net.Conn) uint64 {
	d.mu.Lock()
	pids := make([]int, len(d.members))
	for i, m := range d.members {
		if m.process != nil {
			pids[i] = m.process.Process.Pid
		}
	}
	d.mu.Unlock()
	return uint64(network.Caller(conn, pids) + 1)
}

// bootstrap starts the first member, which creates the CA and enables authentication, and joins the others.
func (d *deployment) bootstrap() {
	first, passwordFile := d.members[0], filepath.Join(d.dir, "root-password")
	d.root.must(os.Mkdir(d.backups(), 0o700))
	d.root.must(os.WriteFile(passwordFile, []byte(passwordOf("root")), 0o600))
	first.args = append(first.args, "--initial-root-password-file="+passwordFile)
	d.start(&first.server)
	d.distributeCA()
	d.join(d.members[1:]...)
}

// join starts new members with a token of the first one, and waits until they vote.
func (d *deployment) join(members ...*member) {
	join := d.joinFlags(d.root.run("join-token --data-dir %s", d.members[0].dataDir))
	for _, m := range members {
		m.args = append(m.args, strings.Fields(join)...)
		d.start(&m.server)
	}
	if d.store != nil {
		d.store.Close() // the members or their CA may have changed
	}
	d.store = d.root.connect()
	d.root.retry("promote the new members", func(ctx context.Context) error {
		list, err := d.store.MemberList(ctx)
		if err != nil {
			return err
		}
		for _, m := range list.Members {
			if m.IsLearner {
				return fmt.Errorf("%s is a learner", m.Name)
			}
		}
		return nil
	})
}

// joinFlags returns the flags --join and --join-token for a printed command.
func (d *deployment) joinFlags(output string) string {
	_, rest, found := strings.Cut(output, " --join ")
	if !found {
		d.t.Fatalf("no command with --join in:\n%s", output)
	}
	return "--join " + strings.Fields(rest)[0] + " --join-token " + regexp.MustCompile(`kvj1_\S+`).FindString(output)
}

// distributeCA replaces the clients' copy of ca.crt.
func (d *deployment) distributeCA() {
	d.install(filepath.Join(d.members[0].dataDir, "tls", "ca.crt"), d.caFile())
}

// install atomically replaces a file with a copy of another one.
func (d *deployment) install(from, to string) {
	content, err := os.ReadFile(from)
	d.root.must(err)
	d.root.must(os.WriteFile(to+".new", content, 0o600))
	d.root.must(os.Rename(to+".new", to))
}

// start starts a server, and waits until it serves.
func (d *deployment) start(s *server) {
	d.t.Helper()
	d.launch(s)
	harness.AwaitLog(d.t, s.name, s.process, s.process.Log.String, s.ready)
}

// launch holds the mutex, so that the network can identify the first connection of the new process.
func (d *deployment) launch(s *server) {
	cmd := exec.Command(s.program, s.args...)
	cmd.Env = slices.Concat(os.Environ(), s.variables)
	d.mu.Lock()
	defer d.mu.Unlock()
	s.process = launch.Start(d.t, cmd)
}

// restart stops a server gracefully, and starts it again.
func (d *deployment) restart(s *server) {
	d.root.mustRun(s.process)
	s.process.Stop()
	if code := s.process.ExitCode(d.t); code != 0 {
		d.t.Fatalf("%s exited with %d after SIGTERM", s.name, code)
	}
	d.start(s)
}

func (d *deployment) addUser(name string, roles ...string) {
	d.root.run("user add %s:%s", name, passwordOf(name))
	for _, role := range roles {
		d.root.run("user grant-role %s %s", name, role)
	}
}

// startProxy starts the proxy, and returns its URL and the address of its DNS server.
func (d *deployment) startProxy(endpoints []string) (url, dns string) {
	d.root.run("role add dns")
	d.root.run("role grant-permission dns read --prefix /kvorum/services/")
	d.addUser("dns", "dns")

	// Package port reserves a number by binding its UDP port on 127.0.0.1, so DNS needs another address.
	addr, dns := port.Free(d.t), strings.Replace(port.Free(d.t), "127.0.0.1", "127.0.0.2", 1)
	d.proxy = &server{
		name: "the proxy", program: d.root.program, ready: "started gRPC proxy",
		args: []string{
			"proxy", "--endpoints=" + strings.Join(endpoints, ","), "--cacert=" + d.caFile(),
			"--listen-addr=" + addr, "--listen-dns=" + dns,
		},
		variables: []string{"KVORUM_SERVICES_USER=dns:" + passwordOf("dns")},
	}
	d.start(d.proxy)
	return "http://" + addr, dns
}

func (d *deployment) addTeam(name, dns string) *team {
	team := &team{name: name, session: *d.session(name), timing: d.timing, dns: dns}
	d.root.run("role add %s", name)
	for _, grant := range team.grants() {
		d.root.run("role grant-permission %s readwrite %s", name, grant)
	}
	d.addUser(name, name)
	d.root.run("quota set %s --bytes 64MiB --keys 1000", team.prefix())
	d.root.run("quota set --for-user %s --leases 1000 --watchers 100", name)
	return team
}
