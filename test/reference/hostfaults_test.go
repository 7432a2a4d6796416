//go:build process

package reference

import (
	"bytes"
	"context"
	"debug/elf"
	"debug/gosym"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"

	"github.com/kvorum/kvorum/internal/system/host"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/port"
)

// restartAs restarts a member with a changed program or command line. The next restart undoes the change.
func (d *deployment) restartAs(m *member, program string, args ...string) {
	usualProgram, usualArgs := m.program, m.args
	m.program, m.args = program, args
	d.restart(&m.server)
	m.program, m.args = usualProgram, usualArgs
	d.awaitHealth()
}

// lead makes a member the leader.
func (d *deployment) lead(m *member) {
	d.root.retry("move leadership to "+m.name, func(ctx context.Context) error {
		status, err := d.store.Status(ctx, m.url)
		if err == nil && status.Leader != status.Header.MemberId {
			_, err = d.root.try(fmt.Sprintf("move-leader %x", status.Header.MemberId))
		}
		return err
	})
}

// blockLog lets a member lead whose first log output is a full pipe, and then closes that pipe.
func (d *deployment) blockLog() {
	path := filepath.Join(d.t.TempDir(), "log")
	d.root.must(exec.Command("mkfifo", path).Run())
	pipe, err := os.OpenFile(path, os.O_RDWR, 0)
	d.root.must(err)
	defer pipe.Close()
	go func() { _, _ = pipe.Write(make([]byte, 2<<20)) }() // blocks until Close

	m := d.members[d.random.IntN(len(d.members))]
	d.restartAs(m, m.program, append(slices.Clone(m.args), "--log-outputs="+path+",stderr")...)
	d.lead(m)
}

// setClockAhead lets a member lead whose clock is an hour ahead. Afterwards times must select the right revision.
func (d *deployment) setClockAhead() {
	if runtime.GOARCH != "amd64" {
		d.t.Log("skipped: the clock can be changed only on amd64")
		return
	}
	const ahead = time.Hour
	m, program := d.members[d.random.IntN(len(d.members))], d.programWithClock(ahead)
	defer os.Remove(program)
	d.restartAs(m, program, m.args...)
	d.root.retry("record a future time", func(context.Context) error {
		d.lead(m)
		if made := d.stampedWrite(); time.Until(made.Time) < ahead/2 {
			return fmt.Errorf("a write has the time %v", made.Time)
		}
		return nil
	})
	d.restartMember(m)

	made := d.stampedWrite()
	d.root.retry("find a revision by its time", func(ctx context.Context) error {
		var found moment
		err := d.root.request(ctx, "GET revision?at=0s", &found)
		if err == nil && found.Revision < made.Revision {
			return fmt.Errorf("the present is %v, which is before %v", found, made)
		}
		return err
	})
	d.operator.retry("let doctor name the clock", func(context.Context) error {
		if out, _ := d.operator.try("doctor -w json"); !strings.Contains(out, `"clock-set-back"`) {
			return fmt.Errorf("it reports %s", out)
		}
		return nil
	})
}

type moment struct {
	Revision int64
	Time     time.Time
}

// stampedWrite writes a key, and waits until the leader has recorded the time.
func (d *deployment) stampedWrite() (made moment) {
	d.root.run("put /clock tick")
	revision := d.root.get(d.store, "/clock").Kvs[0].ModRevision
	d.root.retry("read the time of a write", func(ctx context.Context) error {
		err := d.root.request(ctx, fmt.Sprint("GET revision?of=", revision), &made)
		if err == nil && made.Time.IsZero() {
			return errors.New("it has none")
		}
		return err
	})
	return made
}

// programWithClock returns a copy of kvorum whose time.Now is ahead. Linux has no time of day per process, and Go
// programs bypass libfaketime, so it changes the epoch in the code of that function.
func (d *deployment) programWithClock(ahead time.Duration) string {
	program, err := os.ReadFile(d.root.program)
	d.root.must(err)
	file, err := elf.NewFile(bytes.NewReader(program))
	d.root.must(err)
	lines, err := file.Section(".gopclntab").Data()
	d.root.must(err)
	text := file.Section(".text")
	symbols, err := gosym.NewTable(nil, gosym.NewLineTable(lines, text.Addr))
	d.root.must(err)
	now := symbols.LookupFunc("time.Now")
	const margin = 4 << 10 // an external linker puts a little code before Go's
	code := program[now.Entry-text.Addr+text.Offset:][:now.End-now.Entry+margin]

	const epoch = 2682288000 // seconds from 1885 to 1970
	at := bytes.Index(code, binary.LittleEndian.AppendUint32(nil, epoch))
	if at < 0 {
		d.t.Fatal("time.Now does not contain its epoch")
	}
	binary.LittleEndian.PutUint32(code[at:], epoch+uint32(ahead.Seconds()))

	// Another process writes the file: one that this process forks meanwhile would inherit it, and keep it busy.
	path := filepath.Join(d.t.TempDir(), "kvorum")
	write := exec.Command("sh", "-c", `cat >"$0" && chmod +x "$0"`, path)
	write.Stdin = bytes.NewReader(program)
	d.root.must(write.Run())
	return path
}

// silenceNameServer starts a member and a second proxy on a host whose first name server does not respond. Both must
// reach the others by name.
func (d *deployment) silenceNameServer() {
	if !d.canMount {
		d.t.Log("skipped: it needs the right to mount")
		return
	}
	listen := func() (net.PacketConn, string) {
		_, number, _ := net.SplitHostPort(port.Free(d.t)) // makes the address unique on this machine
		n, err := net.LookupPort("tcp", number)
		d.root.must(err)
		ip := fmt.Sprintf("127.53.%d.%d", n>>8, n&0xff)
		conn, err := net.ListenPacket("udp", ip+":53")
		d.root.must(err)
		d.t.Cleanup(func() { conn.Close() })
		return conn, "nameserver " + ip + "\n"
	}
	_, silent := listen()
	conn, working := listen()
	go func() { _ = dns.ActivateAndServe(nil, conn, dns.HandlerFunc(respondWithLoopback)) }() // until conn is closed
	settings := filepath.Join(d.t.TempDir(), "resolv.conf")
	d.root.must(os.WriteFile(settings, []byte(silent+working+"options ndots:0\n"), 0o600))
	const script = `mount --bind "$0" /etc/resolv.conf && mount --bind /dev/null /etc/hosts && GODEBUG=netdns=go exec "$@"`
	onThatHost := []string{"--mount", "sh", "-c", script, settings, d.root.program}

	addr := port.Free(d.t)
	proxy := &server{program: "unshare", args: slices.Concat(onThatHost, []string{
		"proxy", "--endpoints=" + byName(strings.Join(d.root.endpoints, ",")), "--cacert=" + d.caFile(), "--listen-addr=" + addr,
	})}
	d.launch(proxy)
	defer proxy.process.Kill()
	m := d.members[d.random.IntN(len(d.members))]
	d.restartAs(m, "unshare", slices.Concat(onThatHost, m.args)...)
	client := d.session("root")
	client.endpoints, client.caFile = []string{"http://" + addr}, ""
	client.run("put /resolver silent")
	d.restartMember(m)
}

func byName(addresses string) string { return strings.ReplaceAll(addresses, "127.0.0.1", "localhost") }

func respondWithLoopback(w dns.ResponseWriter, query *dns.Msg) {
	response := new(dns.Msg).SetReply(query)
	response.Authoritative = true
	if q := query.Question[0]; q.Qtype == dns.TypeA {
		header := dns.RR_Header{Name: q.Name, Rrtype: dns.TypeA, Class: dns.ClassINET}
		response.Answer = []dns.RR{&dns.A{Hdr: header, A: net.IPv4(127, 0, 0, 1)}}
	}
	_ = w.WriteMsg(response) // the resolver retries
}

const diskMiB = 1024

// mountDisk gives the last member a file system of its own, if the test has the right to mount.
func (d *deployment) mountDisk() {
	disk := filepath.Dir(d.members[len(d.members)-1].dataDir)
	d.canMount = testenv.MountDisk(d.t, disk, diskMiB) == nil
}

// fillDisk takes the free space of one member, which must keep running, and resume once there is space.
func (d *deployment) fillDisk() {
	if !d.canMount {
		d.t.Log("skipped: it needs the right to mount")
		return
	}
	m := d.members[len(d.members)-1]
	resize := func(size string) error {
		return exec.Command("mount", "-o", "remount,"+size, filepath.Dir(m.dataDir)).Run()
	}
	logged := len(m.process.Log.String())
	d.root.retry("fill the disk of "+m.name, func(context.Context) error { // repeatedly, since the member frees its log
		if strings.Contains(m.process.Log.String()[logged:], "out of disk space") {
			return nil
		}
		disk := host.Look(m.dataDir)
		return errors.Join(errors.New("it has space"), resize(fmt.Sprint("size=", disk.DiskBytes-disk.DiskFree+3500<<10)))
	})
	d.monitor.confirm()
	d.root.must(resize(fmt.Sprintf("size=%dm", diskMiB)))
	d.root.mustRun(m.process)
	d.awaitHealth()
}
