//go:build process

package crash

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/testenv/harness"
	"github.com/kvorum/kvorum/test/internal/netns"
)

// lan is a network of machines, each of which is a network namespace.
type lan struct {
	t      testing.TB
	bridge *netns.Bridge
	name   string // prefix of all names in the kernel
	subnet string // without the last number
	hosts  string // of all machines: what /etc/hosts contains there
}

// newLAN skips the test where it cannot make namespaces.
func newLAN(t testing.TB) *lan {
	t.Helper()
	bridge := netns.NewBridge(t)
	l := &lan{t: t, bridge: bridge, name: bridge.Name, subnet: bridge.Subnet, hosts: filepath.Join(t.TempDir(), "hosts")}
	l.resolve(nil)
	return l
}

func run(t testing.TB, argv ...string) {
	t.Helper()
	netns.Run(t, argv...)
}

// resolve replaces the names that all machines know.
func (l *lan) resolve(names map[string]string) {
	l.t.Helper()
	text := "127.0.0.1 localhost\n"
	for name, address := range names {
		text += address + " " + name + "\n"
	}
	if err := os.WriteFile(l.hosts, []byte(text), 0o644); err != nil { // in place: it is mounted
		l.t.Fatal(err)
	}
}

// machine is a network namespace with an address in the network.
type machine struct {
	*lan
	space, address string
}

// machine adds a machine whose address ends with this number.
func (l *lan) machine(number int) *machine {
	l.t.Helper()
	space, address := l.bridge.Add(number)
	return &machine{l, space, address}
}

func (m *machine) run(argv ...string) {
	m.t.Helper()
	run(m.t, append([]string{"ip", "netns", "exec", m.space}, argv...)...)
}

// output returns what a program prints on the machine.
func (m *machine) output(argv ...string) string {
	m.t.Helper()
	command := exec.Command("ip", append([]string{"netns", "exec", m.space}, argv...)...)
	out, err := command.CombinedOutput()
	if err != nil {
		m.t.Fatalf("%s: %v: %s", strings.Join(argv, " "), err, out)
	}
	return string(out)
}

// unplug removes the machine from the network: packets to its address get no response.
func (m *machine) unplug() {
	m.t.Helper()
	m.run("ip", "link", "del", "eth0")
}

// plug connects the machine to the network, or takes it off for a while.
func (m *machine) plug(in bool) {
	m.t.Helper()
	state := "down"
	if in {
		state = "up"
	}
	run(m.t, "ip", "link", "set", m.space+"o", state)
}

// behindNAT adds a machine that the others cannot reach. It reaches them through a router.
func (l *lan) behindNAT(number int) *machine {
	l.t.Helper()
	router := l.machine(number)
	inside := "198.19." + strings.Split(l.subnet, ".")[2] + "."
	m := &machine{l, fmt.Sprintf("%s-%dn", l.name, number), inside + "2"}
	netns.Create(l.t, m.space)
	m.run("ip", "link", "add", "eth0", "type", "veth", "peer", "name", "eth1", "netns", router.space)
	m.run("ip", "address", "add", m.address+"/24", "dev", "eth0")
	m.run("ip", "link", "set", "eth0", "up")
	router.run("ip", "address", "add", inside+"1/24", "dev", "eth1")
	router.run("ip", "link", "set", "eth1", "up")
	m.run("ip", "route", "add", "default", "via", inside+"1")
	router.run("sysctl", "-qw", "net.ipv4.ip_forward=1")
	router.run("nft", "table ip nat { chain out { type nat hook postrouting priority 100; oifname eth0 masquerade; }; }")
	run(l.t, "ip", "route", "add", inside+"0/24", "via", router.address) // for the clients of the test
	return m
}

// refuse ends the connections that another machine has opened to the member here, and drops the packets of new
// ones.
func (m *machine) refuse(from *machine) {
	m.t.Helper()
	m.run("nft", fmt.Sprintf("table ip fault { chain in { type filter hook input priority 0; "+
		"ip saddr %s tcp dport 2380 tcp flags & (syn|ack) == syn drop; "+
		"ip saddr %[1]s tcp dport 2380 reject with tcp reset; }; }", from.address))
}

// drop drops the incoming packets that match one of these expressions of nftables.
func (m *machine) drop(matches ...string) {
	m.t.Helper()
	m.run("nft", "table ip fault { chain in { type filter hook input priority 0; "+strings.Join(matches, " drop; ")+" drop; }; }")
}

// dropConnections drops the packets of the connections that are open from an address, in both directions.
func (m *machine) dropConnections(from string) {
	m.t.Helper()
	var ports []string
	for field := range strings.FieldsSeq(m.output("ss", "-Htn", "state", "established", "dst", from)) {
		if port, ok := strings.CutPrefix(field, from+":"); ok {
			ports = append(ports, port)
		}
	}
	if len(ports) == 0 {
		m.t.Fatalf("%s has no connection from %s", m.address, from)
	}
	m.run("nft", fmt.Sprintf("table ip fault { "+
		"chain in { type filter hook input priority 0; ip saddr %[1]s tcp sport { %[2]s } drop; }; "+
		"chain out { type filter hook output priority 0; ip daddr %[1]s tcp dport { %[2]s } drop; }; }", from, strings.Join(ports, ", ")))
}

func (m *machine) permit() {
	m.t.Helper()
	m.run("nft", "delete table ip fault")
}

// resident is a member on a machine.
type resident struct {
	name, dir string
	at        *machine
	url       string   // advertised to the other members
	argv      []string // the program and its command; default: the server of this tree
	*process
	client *clientv3.Client
}

// newResident returns a member that has not started. It advertises the address of its machine.
func newResident(number int, at *machine) *resident {
	return &resident{name: fmt.Sprint("m", number), dir: filepath.Join(at.t.TempDir(), "data"), at: at, url: at.url()}
}

func (r *resident) identity() harness.Member {
	identity := harness.OnHost(r.name, r.dir, r.at.address)
	identity.AdvertisedPeerURL = r.url
	return identity
}

// bootstrapResidents starts the initial members of a cluster, and waits until they serve.
func bootstrapResidents(t testing.TB, members []*resident, flags func(*resident) []string) {
	t.Helper()
	harness.StartCluster(t, members, harness.Backend[*resident]{
		Identify: (*resident).identity, Timeout: timeout,
		Probe: func(m *resident, ctx context.Context) error { return probeRead(ctx, m.client) },
		Launch: func(m *resident, initialCluster string) harness.Process {
			m.start(m.at, m.url, append(flags(m), initialCluster)...)
			return m.process
		},
	})
}

// start starts a member on a machine, and lets it advertise a URL.
func (r *resident) start(at *machine, url string, flags ...string) {
	r.at, r.url = at, url
	if r.argv == nil {
		r.argv = []string{kvorum, "server"}
	}
	withHosts := netns.In(at.space, "sh", "-c", `mount --bind "$0" /etc/hosts && exec "$@"`, at.hosts)
	own := r.identity().Flags("--heartbeat-interval=50", "--election-timeout=500")
	r.process = start(at.t, slices.Concat(withHosts, r.argv, own, flags)...)
	r.client = clientOf(at)
}

// defaultTimeouts undo the fast elections of resident.start.
var defaultTimeouts = []string{"--heartbeat-interval=100", "--election-timeout=1000"}

func clientOf(m *machine) *clientv3.Client { return client(m.t, m.address+":2379") }

func (m *machine) url() string { return "http://" + m.address + ":2380" }
