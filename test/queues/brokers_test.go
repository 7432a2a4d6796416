//go:build process && unix

package queues

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	recipe "go.etcd.io/etcd/client/v3/experimental/recipes"

	"github.com/kvorum/kvorum/internal/testenv/port"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// wire is a connection for a protocol of lines. The clients of kvorum, NATS and beanstalkd all use it, so that
// they need about the same small part of the CPU. After an error, its methods do nothing.
type wire struct {
	conn net.Conn
	in   *bufio.Reader
	err  error
}

func dial(b *testing.B, addr string) *wire {
	var conn net.Conn
	wait.For(b, "a connection", func() bool { conn, _ = net.Dial("tcp", addr); return conn != nil })
	b.Cleanup(func() { conn.Close() })
	return &wire{conn: conn, in: bufio.NewReader(conn)}
}

func (w *wire) send(format string, args ...any) {
	if w.err == nil {
		_, w.err = fmt.Fprintf(w.conn, format, args...)
	}
}

// line reads a line, which must begin with prefix.
func (w *wire) line(prefix string) (line string) {
	if w.err == nil {
		line, w.err = w.in.ReadString('\n')
	}
	if w.err == nil && !strings.HasPrefix(line, prefix) {
		w.err = fmt.Errorf("received %q, want %s", line, prefix)
	}
	return strings.TrimSpace(line)
}

func (w *wire) read(size string) string {
	n, _ := strconv.Atoi(size)
	data := make([]byte, n)
	if w.err == nil {
		_, w.err = io.ReadFull(w.in, data)
	}
	return string(data)
}

func installed(b *testing.B, program string) string {
	path, err := exec.LookPath(program)
	if err != nil {
		b.Skip(err)
	}
	return path
}

type kvorumBroker struct{ *wire }

func startKvorum(b *testing.B) func() broker {
	addr := cluster.Start(b, cluster.Options{}).User().Addr()
	return func() broker { return kvorumBroker{dial(b, addr)} }
}

func (k kvorumBroker) call(method, path, body string, status string) (receipt string) {
	k.send("%s /api/v1/queues/q%s HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%s",
		method, path, len(body), body)
	size := ""
	for line := k.line("HTTP/1.1 " + status); line != ""; line = k.line("") {
		switch name, value, _ := strings.Cut(line, ": "); name {
		case "Content-Length":
			size = value
		case "Kvorum-Receipt":
			receipt = value
		}
	}
	k.read(size)
	return receipt
}

func (k kvorumBroker) put() error { k.call("POST", "", benchJob, "201"); return k.err }

func (k kvorumBroker) work() error {
	k.call("DELETE", "/claims/"+k.call("POST", "/take?wait=60", "", "200"), "", "204")
	return k.err
}

// etcdBroker deletes a job when it takes it, so it loses the job if the worker dies.
type etcdBroker struct{ *recipe.Queue }

func startEtcd(b *testing.B) func() broker {
	s := cluster.Start(b, cluster.Options{Etcd: true}).User()
	return func() broker { return etcdBroker{recipe.NewQueue(s.Etcd(), "q")} }
}

func (e etcdBroker) put() error { return e.Enqueue(benchJob) }

func (e etcdBroker) work() error { _, err := e.Dequeue(); return err }

type beanstalkdBroker struct{ *wire }

func startBeanstalkd(b *testing.B) func() broker {
	addr := port.Free(b)
	host, number, _ := net.SplitHostPort(addr)
	cluster.Launch(b, exec.Command(installed(b, "beanstalkd"), "-l", host, "-p", number, "-b", b.TempDir(), "-f0"))
	return func() broker { return beanstalkdBroker{dial(b, addr)} }
}

func (s beanstalkdBroker) put() error {
	s.send("put 0 0 30 %d\r\n%s\r\n", len(benchJob), benchJob)
	s.line("INSERTED")
	return s.err
}

func (s beanstalkdBroker) work() error {
	s.send("reserve\r\n")
	if words := strings.Fields(s.line("RESERVED")); s.err == nil {
		s.read(words[2])
		s.line("")
		s.send("delete %s\r\n", words[1])
		s.line("DELETED")
	}
	return s.err
}

// natsBroker uses a stream with work queue retention, and one pull consumer for all workers.
type natsBroker struct {
	*wire
	inbox string
}

func startNATS(b *testing.B) func() broker {
	addr, dir := port.Free(b), b.TempDir()
	config := fmt.Appendf(nil, "jetstream { store_dir: %q, sync_interval: always }\nlisten: %q\n", dir, addr)
	if err := os.WriteFile(filepath.Join(dir, "config"), config, 0o600); err != nil {
		b.Fatal(err)
	}
	cluster.Launch(b, exec.Command(installed(b, "nats-server"), "-c", filepath.Join(dir, "config")))
	clients := 0
	connect := func() natsBroker {
		clients++
		n := natsBroker{dial(b, addr), fmt.Sprint("_INBOX.", clients)}
		n.line("INFO")
		n.send("CONNECT {\"verbose\":false}\r\nSUB %s 1\r\n", n.inbox)
		return n
	}
	n := connect()
	n.request("$JS.API.STREAM.CREATE.q", `{"name":"q","subjects":["q"],"retention":"workqueue","storage":"file"}`)
	n.request("$JS.API.CONSUMER.DURABLE.CREATE.q.w",
		`{"stream_name":"q","config":{"durable_name":"w","ack_policy":"explicit"}}`)
	if n.err != nil {
		b.Fatal(n.err)
	}
	return func() broker { return connect() }
}

// request returns the subject for a reply to the response.
func (n natsBroker) request(subject, body string) string {
	n.send("PUB %s %s %d\r\n%s\r\n", subject, n.inbox, len(body), body)
	head := n.line("")
	for ; head == "PING" || strings.HasPrefix(head, "INFO"); head = n.line("") {
		n.send("PONG\r\n")
	}
	words := strings.Fields(head)
	if n.err != nil {
		return ""
	}
	if len(words) < 4 || words[0] != "MSG" {
		n.err = fmt.Errorf("received %q", head)
		return ""
	}
	if response := n.read(words[len(words)-1]); strings.Contains(response, `"error"`) {
		n.err = fmt.Errorf("received %s", response)
	}
	n.line("")
	return words[3]
}

func (n natsBroker) put() error { n.request("q", benchJob); return n.err }

func (n natsBroker) work() error {
	n.request(n.request("$JS.API.CONSUMER.MSG.NEXT.q.w", "1"), "+ACK")
	return n.err
}
