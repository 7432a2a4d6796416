//go:build process

package crash

import (
	"context"
	"crypto/x509"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv/authority"
	"github.com/kvorum/kvorum/internal/testenv/harness"
)

// A drill is a cluster with TLS and users on machines of its own, operated through a shell as an operator would.
type drill struct {
	t       *testing.T
	lan     *lan
	hosts   []*drillHost
	client  *drillHost
	login   string   // flags of the clients, which never change
	written []string // keys whose writes were acknowledged
}

// drillHost is a machine with its own default data directory.
type drillHost struct {
	*machine
	*process
	d          *drill
	name, home string
	command    string // that starts its server
	witness    bool
	packaged   bool // see drillpackage_test.go
}

func newDrill(t *testing.T, names ...string) *drill {
	t.Parallel()
	d := &drill{t: t, lan: newLAN(t)}
	run(t, "ip", "address", "flush", "dev", d.lan.name) // clients are on a machine too, so drills can share a subnet
	for i, name := range names {
		d.hosts = append(d.hosts, d.host(name, i+1))
	}
	d.client = d.host("client", 100)
	t.Cleanup(func() {
		for _, h := range d.hosts {
			if t.Failed() && h.process != nil {
				t.Logf("%s:\n%s", h.name, h.Log)
			}
		}
	})
	return d
}

func (d *drill) host(name string, number int) *drillHost {
	h := &drillHost{machine: d.lan.machine(number), d: d, name: name, home: d.t.TempDir()}
	if err := os.WriteFile(filepath.Join(h.home, "hostname"), []byte("#!/bin/sh\necho "+name+"\n"), 0o755); err != nil {
		d.t.Fatal(err)
	}
	return h
}

// readmeDrill returns the cluster of the README: a first member, one that has joined, and a witness.
func readmeDrill(t *testing.T, flags string) *drill {
	d := newDrill(t, "m1", "m2", "witness")
	m1, m2, witness := d.hosts[0], d.hosts[1], d.hosts[2]
	m1.command = "kvorum server --name m1 --host " + m1.address + " " + flags
	m1.startReady()
	m2.command = printed(t, m1.sh("kvorum join-token"), "kvorum server") + " " + flags
	m2.startReady()
	token, _, _ := strings.Cut(m2.command, " ")
	witness.command, witness.witness = token+" kvorum witness --join "+m1.address+":2380", true
	witness.startReady()
	d.client.sh("cp " + m1.dir() + "/tls/ca.crt .")
	d.useGeneratedRoot()
	return d
}

// useGeneratedRoot is secure for a cluster that has enabled authentication by itself. The member that has joined lacks
// the generated password, but its commands log in nevertheless.
func (d *drill) useGeneratedRoot() {
	d.hosts[1].awaitSuccess(`sh -c "echo secret | kvorum user passwd root --interactive=false"`)
	d.login = "--cacert ca.crt --user root:secret"
	d.write(d.hosts[0])
}

// etcdDrill returns three members with the flags of etcd's manual, and certificates of another CA.
func etcdDrill(t *testing.T) *drill {
	d := newDrill(t, "m1", "m2", "m3")
	ca := authority.New(t, "drill")
	caFile := ca.File()
	for _, h := range d.hosts {
		cert, key := ca.Issue(h.name, func(c *x509.Certificate) {
			for number := range 20 { // also valid for clones, which would otherwise fail at the handshake
				c.IPAddresses = append(c.IPAddresses, net.ParseIP(fmt.Sprint(d.lan.subnet, number)))
			}
		}).Files(t)
		h.command = fmt.Sprintf("kvorum server %s --initial-cluster-state new --listen-peer-urls https://%s:2380 "+
			"--listen-client-urls https://%[2]s:2379 --advertise-client-urls https://%[2]s:2379 --cert-file %s "+
			"--key-file %s "+
			"--peer-cert-file %[3]s --peer-key-file %[4]s --peer-trusted-ca-file %s --peer-client-cert-auth",
			d.bootstrapFlags(h), h.address, cert, key, caFile)
		h.start()
	}
	for _, h := range d.hosts {
		h.ready()
	}
	d.secure("--cacert " + caFile)
	return d
}

// bootstrapFlags returns the flags that a server and "snapshot restore" have in common.
func (d *drill) bootstrapFlags(h *drillHost) string {
	var all []string
	for _, one := range d.hosts {
		all = append(all, one.name+"=https://"+one.address+":2380")
	}
	return fmt.Sprintf("--name %s --initial-cluster %s --initial-cluster-token constant "+
		"--initial-advertise-peer-urls https://%s:2380",
		h.name, strings.Join(all, ","), h.address)
}

// secure enables users, and writes the first key.
func (d *drill) secure(tls string) {
	d.login = tls
	d.ctl(d.hosts[0], "user add root:secret")
	d.ctl(d.hosts[0], "user grant-role root root")
	d.ctl(d.hosts[0], "auth enable")
	d.login += " --user root:secret"
	d.write(d.hosts[0])
}

// dir returns the default data directory.
func (h *drillHost) dir() string {
	if h.packaged && !h.witness {
		return filepath.Join(h.home, "kvorum", "default")
	}
	return filepath.Join(h.home, "kvorum", h.name)
}

// shell returns the command line that runs a script on the machine.
func (h *drillHost) shell(script string) []string {
	if h.packaged {
		script = packagedMounts + script
	}
	return []string{
		"ip", "netns", "exec", h.space, "unshare", "--mount", "--propagation", "private",
		"env", "-C", h.home, "XDG_STATE_HOME=" + h.home,
		"PATH=" + h.home + ":" + filepath.Dir(kvorum) + ":" + os.Getenv("PATH"),
		"KVORUM_HEARTBEAT_INTERVAL=50", "KVORUM_BCRYPT_COST=4", fmt.Sprint("KVORUM_STRICT_RECONFIG_CHECK=", allDrills),
		"sh", "-c", script,
	}
}

func (h *drillHost) try(script string) (string, error) {
	ctx, cancel := context.WithTimeout(h.d.t.Context(), timeout)
	defer cancel()
	argv := h.shell("exec env " + script)
	out, err := exec.CommandContext(ctx, argv[0], argv[1:]...).CombinedOutput()
	return string(out), err
}

// sh runs a command that must succeed, and returns its output.
func (h *drillHost) sh(script string) string {
	h.d.t.Helper()
	out, err := h.try(script)
	if err != nil {
		h.d.t.Fatalf("%s$ %s: %v\n%s", h.name, script, err, out)
	}
	return out
}

func (h *drillHost) start() { h.process = start(h.d.t, h.shell("exec env "+h.command)...) }

func (h *drillHost) startReady() {
	h.d.t.Helper()
	h.start()
	h.ready()
}

func (h *drillHost) ready() {
	h.d.t.Helper()
	h.awaitLog("ready to ")
}

func (h *drillHost) awaitLog(text string) {
	h.d.t.Helper()
	harness.AwaitLog(h.d.t, h.name, h, h.Log.String, text)
}

// fails waits until the server has stopped with an error that contains a text, and returns its log.
func (h *drillHost) fails(text string) string {
	h.d.t.Helper()
	if code := h.ExitCode(h.d.t); code != 1 || !strings.Contains(h.Log.String(), text) {
		h.d.t.Fatalf("%s has ended with %d, want an error with %q:\n%s", h.name, code, text, h.Log)
	}
	return h.Log.String()
}

// printed returns the last command with this beginning in an output: on a line of its own, or in backquotes. A
// variable with a token may precede it.
func printed(t *testing.T, output, beginning string) string {
	t.Helper()
	all := regexp.MustCompile("(?m)(?:^ *|`)((?:KVORUM_JOIN_TOKEN=\\S+ )?"+regexp.QuoteMeta(beginning)+"[^`\n]*)").FindAllStringSubmatch(output, -1)
	if len(all) == 0 {
		t.Fatalf("no command %q in:\n%s", beginning, output)
	}
	return all[len(all)-1][1]
}

// ctl runs a client command against a member until it succeeds.
func (d *drill) ctl(at *drillHost, args string) string {
	d.t.Helper()
	return d.client.awaitSuccess(fmt.Sprintf("kvorum %s --endpoints https://%s:2379 %s", d.login, at.address, args))
}

func (h *drillHost) awaitSuccess(script string) string {
	h.d.t.Helper()
	for end := time.Now().Add(timeout); ; time.Sleep(100 * time.Millisecond) {
		out, err := h.try(script)
		if err == nil {
			return out
		}
		if time.Now().After(end) {
			h.d.t.Fatalf("%s$ %s: %v\n%s", h.name, script, err, out)
		}
	}
}

// write writes a new key through a member.
func (d *drill) write(at *drillHost) {
	d.t.Helper()
	key := fmt.Sprintf("/drill/%03d", len(d.written))
	d.ctl(at, "put "+key+" value")
	d.written = append(d.written, key)
}

// revision rewrites the first key, and returns the revision of that write.
func (d *drill) revision(at *drillHost) string {
	d.t.Helper()
	line := lineWith(d.t, d.ctl(at, "put /drill/000 value -w fields"), `"Revision"`)
	return strings.TrimSpace(strings.TrimPrefix(line, `"Revision" :`))
}

// other returns a member with data that is not h.
func (d *drill) other(h *drillHost) *drillHost {
	if h == d.hosts[0] {
		return d.hosts[1]
	}
	return d.hosts[0]
}

// verify checks that the cluster has its three voters, and that each member with data has exactly the
// acknowledged keys for the original clients, and rejects a client without a login.
func (d *drill) verify() {
	d.t.Helper()
	d.write(d.hosts[1])
	for _, h := range d.hosts {
		if !h.Running() {
			d.t.Fatalf("%s has stopped", h.name)
		}
		if h.witness {
			continue
		}
		if got, want := strings.Fields(d.ctl(h, "get --prefix /drill/ --keys-only")),
			d.written; fmt.Sprint(got) != fmt.Sprint(want) {
			d.t.Fatalf("%s has the keys %v, want %v", h.name, got, want)
		}
		tls, _, _ := strings.Cut(d.login, " --user")
		if out, err := d.client.try(fmt.Sprintf("kvorum %s --endpoints https://%s:2379 get /drill/000", tls,
			h.address)); err == nil {
			d.t.Fatalf("%s needs no login: %s", h.name, out)
		}
	}
	members := d.ctl(d.hosts[0], "member list -w json")
	if strings.Count(members, `"name"`) != len(d.hosts) || strings.Count(members, `"peerURLs"`) != len(d.hosts) ||
		strings.Contains(members, `"isLearner":true`) {
		d.t.Fatalf("want %d voters: %s", len(d.hosts), members)
	}
}
