//go:build process

package vm

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"github.com/kvorum/kvorum/internal/testenv/launch"
	"github.com/kvorum/kvorum/internal/testenv/port"
)

// machine describes a guest.
type machine struct {
	payload string // disk image, which the guest mounts on /payload
	systemd bool   // without it, only sshd runs
	cpus    int
	ports   []int // ports of the guest that the test connects to
}

// guest is a virtual machine. Its disk /dev/vdc is empty at first.
type guest struct {
	owner *testing.T
	args  []string
	key   string         // file with the SSH key of root
	ports map[int]string // address on the host for each port of the guest
	qemu  *launch.Child
	ssh   *ssh.Client
}

// startGuests boots n guests, which reach each other at 192.0.2.1, 192.0.2.2 and so on.
func startGuests(t *testing.T, n int, m machine) (guests []*guest) {
	t.Helper()
	installed(t, "qemu-system-x86_64", "qemu-img")
	for i := range n {
		guests = append(guests, newGuest(t, i+1, m))
	}
	// The first guest is the hub of the network.
	for i, g := range guests[1:] {
		address := port.Free(t)
		guests[0].link(i, "listen="+address)
		g.link(i, "connect="+address)
	}
	for _, g := range guests {
		g.boot(t)
	}
	return guests
}

func newGuest(t *testing.T, number int, m machine) *guest {
	system, dir := systemImage(t), t.TempDir()
	root, data := filepath.Join(dir, "root"), filepath.Join(dir, "data")
	onHost(t, "qemu-img", "create", "-f", "qcow2", "-F", "raw", "-b", filepath.Join(system, "root.img"), root)
	onHost(t, "qemu-img", "create", "-f", "raw", data, "4G")
	g := &guest{owner: t, key: filepath.Join(system, "key"), ports: map[int]string{}}
	network := "user,id=test,restrict=on"
	for _, p := range append([]int{22}, m.ports...) {
		g.ports[p] = port.Free(t)
		network += fmt.Sprintf(",hostfwd=tcp:%s-:%d", g.ports[p], p)
	}
	// The host does not lose power, so it need not sync what a guest has written to its disks.
	const disk = ",if=virtio,cache=unsafe"
	// Emulation makes cryptographic instructions and frequent wake-ups expensive. So the processor lacks the former,
	// and the kernel has coarse timers.
	g.args = []string{
		"-accel", "tcg", "-cpu", "qemu64,+popcnt,+rdrand", "-smp", fmt.Sprint(m.cpus), "-m", fmt.Sprint(2*m.cpus, "G"),
		"-nodefaults", "-no-reboot", "-display", "none", "-serial", "stdio",
		"-kernel", filepath.Join(system, "vmlinuz"), "-initrd", filepath.Join(system, "initrd.img"),
		"-append", fmt.Sprintf("root=/dev/vda rw init=/sbin/guest-init console=ttyS0 quiet panic=-1 mitigations=off apparmor=0 "+
			"cryptomgr.notests no_timer_check tsc=reliable highres=off init_on_alloc=0 net.ifnames=0 node=%d systemd=%t", number, m.systemd),
		"-drive", "format=qcow2,file=" + root + disk,
		"-drive", "format=raw,readonly=on,file=" + m.payload + disk,
		"-drive", "format=raw,file=" + data + disk,
		"-netdev", network, "-device", "virtio-net-pci,netdev=test,romfile=",
		"-netdev", "hubport,id=guests,hubid=0",
		"-device", fmt.Sprintf("virtio-net-pci,netdev=guests,romfile=,mac=52:54:00:00:01:%02x", number),
	}
	return g
}

// link connects the second network card to a socket.
func (g *guest) link(id int, socket string) {
	g.args = append(g.args, "-netdev", fmt.Sprintf("socket,id=link%d,%s", id, socket),
		"-netdev", fmt.Sprintf("hubport,id=port%d,hubid=0,netdev=link%[1]d", id))
}

func (g *guest) boot(t *testing.T) {
	t.Helper()
	qemu := launch.Start(g.owner, exec.Command("qemu-system-x86_64", g.args...))
	g.qemu = qemu
	g.owner.Cleanup(func() {
		if g.owner.Failed() && *linger > 0 && qemu.Running() {
			g.owner.Logf("ssh -i %s ssh://root@%s", g.key, g.ports[22])
			time.Sleep(*linger)
		}
	})
	pem, err := os.ReadFile(g.key)
	must(t, err)
	key, err := ssh.ParsePrivateKey(pem)
	must(t, err)
	eventually(t, "the guest to boot", func() error {
		if !qemu.Running() {
			t.Fatal("QEMU has exited")
		}
		return g.connect(key)
	})
}

func (g *guest) connect(key ssh.Signer) error {
	if !strings.Contains(g.qemu.Log.String(), "sshd is running") {
		return errors.New("sshd is not running")
	}
	var err error
	g.ssh, err = ssh.Dial("tcp", g.ports[22], &ssh.ClientConfig{
		User: "root", Auth: []ssh.AuthMethod{ssh.PublicKeys(key)}, HostKeyCallback: ssh.InsecureIgnoreHostKey(),
	})
	return err
}

func (g *guest) cutPower() {
	g.qemu.Kill()
	g.ssh.Close()
}

// try runs a script in the guest. The error includes the output.
func (g *guest) try(script string) (string, error) {
	session, err := g.ssh.NewSession()
	if err != nil {
		return "", err
	}
	defer session.Close()
	defer time.AfterFunc(2*stepTimeout, func() { session.Close() }).Stop()
	out, err := session.CombinedOutput("set -eu; PATH=$PATH:/payload\n" + script)
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s", script, err, out)
	}
	return string(out), err
}

func (g *guest) run(t *testing.T, script string) string {
	t.Helper()
	out, err := g.try(script)
	must(t, err)
	return out
}

// await repeats a script until it succeeds.
func (g *guest) await(t *testing.T, script string) {
	t.Helper()
	eventually(t, "a script to succeed", func() error { _, err := g.try(script); return err })
}
