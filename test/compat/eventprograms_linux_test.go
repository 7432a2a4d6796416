//go:build process

package compat

import (
	"bufio"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/miekg/dns"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"

	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/launch"
	"github.com/kvorum/kvorum/internal/testenv/port"
	builds "github.com/kvorum/kvorum/internal/testenv/program"
)

// A foreignProgram is a row of the table of TestEvents.
type foreignProgram struct {
	name  string
	needs [][]string // commands that succeed if it is installed

	// start starts what outlives a use, such as a server, and returns a use for each copy of the program.
	start func(*eventCluster) []use

	atEtcd string // the program to compare with, if etcd 3.7 cannot serve this one

	// memory is the time for which a failure changes how the program treats the next one.
	memory time.Duration
}

const (
	// Node's client avoids a member for five seconds after its failures.
	nodeMemory = 6 * time.Second

	// kube-apiserver hides the error "no leader" from its watchers for 30 s from the first occurrence. A later one ends their watches,
	// unless a minute has passed without any. Whether a strike raises that error depends on which member serves its own watch.
	apiServerMemory = time.Minute
)

const debianEtcdctl = "/usr/bin/etcdctl"

var (
	needsPatroni = [][]string{{"patroni", "--version"}, {python, "-c", "import etcd, psycopg2"}, {"sh", "-c", "ls " + initdbPattern}}
	needsEtcdctl = [][]string{{debianEtcdctl, "version"}}
)

var foreignPrograms = []foreignProgram{
	{name: "Patroni", needs: needsPatroni, start: usePatroni("etcd3")},
	{name: "Patroni by v2", needs: needsPatroni, start: usePatroni("etcd"), atEtcd: "Patroni"},
	{name: "etcdctl watch", needs: needsEtcdctl, start: useEtcdctl(watchTicks)},
	{name: "etcdctl lock", needs: needsEtcdctl, start: useEtcdctl(holdWith("lock"))},
	{name: "etcdctl elect", needs: needsEtcdctl, start: useEtcdctl(holdWith("elect", "proposal"))},
	{name: "Go client", start: useGoClient},
	{name: "Node etcd3", needs: [][]string{{"npm", "--version"}}, start: useNode, memory: nodeMemory},
	{name: "Python etcd3gw", needs: [][]string{{python, "-c", "import etcd3gw"}}, start: useGateway},
	{name: "CoreDNS", needs: [][]string{{"coredns", "-version"}}, start: useCoreDNS},
	{name: "kube-apiserver", needs: [][]string{{"kube-apiserver", "--version"}}, start: useAPIServer, memory: apiServerMemory},
}

func (p foreignProgram) counterpart() string { return cmp.Or(p.atEtcd, p.name) }

func (p foreignProgram) require(t *testing.T) {
	t.Helper()
	for _, argv := range p.needs {
		if out, err := exec.Command(argv[0], argv[1:]...).CombinedOutput(); err != nil {
			testenv.Missing(t, "%s is not installed; see test/compat/README.md: %q: %v %s", p.name, argv, err, out)
		}
	}
}

// The scripts in testdata/foreign have the same values.
const (
	useInterval = 250 * time.Millisecond
	useTimeout  = 5 * time.Second
	useTTL      = 10 // seconds, the default of "etcdctl lock"
)

// repeatCall makes one call after the other until the context ends.
func repeatCall(ctx context.Context, m *meter, call func(context.Context) error) {
	for pause.For(ctx, useInterval) {
		attempt, cancel := context.WithTimeout(context.WithoutCancel(ctx), useTimeout)
		m.called(call(attempt))
		cancel()
	}
}

// readOutput passes each line of a command's output to a function. It returns the command's last error if that has ended by itself, and
// nil if the context has.
func readOutput(ctx context.Context, t *testing.T, read func(line string), argv ...string) error {
	r, w, err := os.Pipe()
	want(t, err)
	defer r.Close()
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Stdout = w
	child := launch.Start(t, cmd)
	w.Close()
	defer context.AfterFunc(ctx, child.Kill)()
	for lines := bufio.NewScanner(r); lines.Scan(); {
		read(lines.Text())
	}
	<-child.Exited()
	if ctx.Err() != nil {
		return nil
	}
	said := strings.TrimSpace(child.Log.Tail())
	return fmt.Errorf("%v: %s", child.ProcessState, said[strings.LastIndexByte(said, '\n')+1:])
}

// useScript runs a script that reports its own successes and losses.
func useScript(t *testing.T, argv ...string) []use {
	return []use{func(ctx context.Context, m *meter) {
		if err := readOutput(ctx, t, m.read, argv...); err != nil {
			m.lose(failedCall, err)
		}
	}}
}

// usePatroni inserts rows into a primary. Patroni has its default times, except that it renews five times as often, so that a renewal meets
// a short event.
func usePatroni(api string) func(*eventCluster) []use {
	return func(c *eventCluster) []use {
		nodes := newDatabases(c.t, fmt.Sprintf("%[1]s: {hosts: %[2]q}\nnamespace: /%[1]s/", api, strings.Join(c.addresses(0), ",")))
		nodes.timing = "ttl: 30, loop_wait: 2, retry_timeout: 10"
		return useScript(c.t, python, "testdata/foreign/inserts.py", nodes.start(api).sql)
	}
}

// useEtcdctl runs a command three times, with each member as the first endpoint.
func useEtcdctl(command func(ctx context.Context, t *testing.T, m *meter, etcdctl ...string)) func(*eventCluster) []use {
	return func(c *eventCluster) (uses []use) {
		for first := range c.members {
			uses = append(uses, func(ctx context.Context, m *meter) {
				command(ctx, c.t, m, debianEtcdctl, "--endpoints="+strings.Join(c.addresses(first), ","))
			})
		}
		return uses
	}
}

func watchTicks(ctx context.Context, t *testing.T, m *meter, etcdctl ...string) {
	if err := readOutput(ctx, t, func(string) { m.served() }, append(etcdctl, "watch", tickKey)...); err != nil {
		m.lose(endedWatch, err)
	}
}

// holdWith runs a command that prints its key, and then holds it until it exits. Each run has a new name, so that it need not wait for
// the lease of the previous one.
func holdWith(command string, args ...string) func(context.Context, *testing.T, *meter, ...string) {
	return func(ctx context.Context, t *testing.T, m *meter, etcdctl ...string) {
		var holding sync.WaitGroup
		defer holding.Wait()
		held, release := context.WithCancel(ctx)
		defer release()
		atExit := failedCall
		acquired := sync.OnceFunc(func() {
			atExit = lostLock
			holding.Go(func() { repeatCall(held, m, func(context.Context) error { return nil }) })
		})
		if err := readOutput(ctx, t, func(string) { acquired() }, append(append(etcdctl, command, rand.Text()), args...)...); err != nil {
			m.lose(atExit, err)
		}
	}
}

// useGoClient has three clients with the default configuration. One holds a mutex in a session, one watches and requires a leader, and
// one writes and reads.
func useGoClient(c *eventCluster) []use {
	with := func(f func(context.Context, *meter, *clientv3.Client)) use {
		return func(ctx context.Context, m *meter) {
			client, err := clientv3.New(clientv3.Config{Endpoints: c.addresses(0), Context: ctx, Logger: zap.NewNop()})
			want(c.t, err)
			defer client.Close()
			f(ctx, m, client)
		}
	}
	return []use{
		with(func(ctx context.Context, m *meter, client *clientv3.Client) {
			session, err := concurrency.NewSession(client, concurrency.WithTTL(useTTL))
			if err == nil {
				err = concurrency.NewMutex(session, rand.Text()).Lock(ctx)
			}
			if err != nil {
				m.lose(failedCall, err)
				return
			}
			repeatCall(session.Ctx(), m, func(context.Context) error { return nil })
			if ctx.Err() == nil {
				m.lose(lostLock, "the session has ended")
			}
		}),
		with(func(ctx context.Context, m *meter, client *clientv3.Client) {
			var err error
			for response := range client.Watch(clientv3.WithRequireLeader(ctx), tickKey) {
				if err = response.Err(); err == nil {
					m.served()
				}
			}
			if ctx.Err() == nil {
				m.lose(endedWatch, err)
			}
		}),
		with(func(ctx context.Context, m *meter, client *clientv3.Client) {
			repeatCall(ctx, m, func(ctx context.Context) error {
				if _, err := client.Put(ctx, "/go", "value"); err != nil {
					return err
				}
				return errorOf(client.Get(ctx, "/go"))
			})
		}),
	}
}

func useNode(c *eventCluster) (uses []use) {
	script := installForNode(c.t, "etcd3_events.js")
	for _, role := range []string{"calls", "watch"} {
		uses = append(uses, useScript(c.t, append([]string{"node", script, role}, c.addresses(0)...)...)...)
	}
	return uses
}

func useGateway(c *eventCluster) []use {
	return useScript(c.t, append([]string{python, "testdata/foreign/etcd3gw_events.py"}, c.addresses(0)...)...)
}

// useCoreDNS queries a name in the store, without a cache.
func useCoreDNS(c *eventCluster) []use {
	const corefile = "example.org {\nbind 127.0.0.2\netcd {\npath /dns\nendpoint http://%s\n}\n}\n"
	t, config := c.t, filepath.Join(c.t.TempDir(), "Corefile")
	want(t, errorOf(c.members[0].client.Put(deadline(t), "/dns/org/example/web", `{"host":"10.0.0.7"}`)))
	want(t, os.WriteFile(config, fmt.Appendf(nil, corefile, strings.Join(c.addresses(0), " http://")), 0o600))
	_, number, err := net.SplitHostPort(port.Free(t))
	want(t, err)
	launch.Start(t, exec.Command("coredns", "-conf", config, "-dns.port", number))

	resolver := dns.Client{Timeout: useTimeout}
	return []use{func(ctx context.Context, m *meter) {
		repeatCall(ctx, m, func(ctx context.Context) error {
			r, _, err := resolver.ExchangeContext(ctx, new(dns.Msg).SetQuestion("web.example.org.", dns.TypeA), "127.0.0.2:"+number)
			if err == nil && len(r.Answer) != 1 {
				err = errors.New(dns.RcodeToString[r.Rcode])
			}
			return err
		})
	}}
}

// useAPIServer changes a config map, and watches it.
func useAPIServer(c *eventCluster) []use {
	const token, configMaps = "test", "/api/v1/namespaces/default/configmaps"
	address := port.Free(c.t)
	launch.Start(c.t, builds.APIServer(c.t, address, token, "--etcd-servers=http://"+strings.Join(c.addresses(0), ",http://")))
	client := http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}} // it makes its certificate itself
	send := func(ctx context.Context, method, path, body string, read func(line string)) error {
		r, err := http.NewRequestWithContext(ctx, method, "https://"+address+path, strings.NewReader(body))
		want(c.t, err)
		r.Header = http.Header{"Authorization": {"Bearer " + token}, "Content-Type": {"application/apply-patch+yaml"}}
		response, err := client.Do(r)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if response.StatusCode >= 300 {
			text, _ := io.ReadAll(response.Body) // the status is the error
			return fmt.Errorf("%s: %s", response.Status, text)
		}
		lines := bufio.NewScanner(response.Body)
		for lines.Scan() {
			read(lines.Text())
		}
		return lines.Err()
	}
	// It serves before its start is complete, and exits if the store fails during the rest.
	c.insist("start kube-apiserver", func(ctx context.Context) error { return send(ctx, http.MethodGet, "/readyz", "", func(string) {}) })
	return []use{
		func(ctx context.Context, m *meter) {
			repeatCall(ctx, m, func(ctx context.Context) error {
				object := "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: changing}\ndata: {value: v" + rand.Text() + "}"
				return send(ctx, http.MethodPatch, configMaps+"/changing?fieldManager=test", object, func(string) {})
			})
		},
		func(ctx context.Context, m *meter) {
			atEnd, last := failedCall, ""
			err := send(ctx, http.MethodGet, configMaps+"?watch=1", "", func(line string) {
				atEnd, last = endedWatch, line
				m.served()
			})
			if ctx.Err() == nil {
				m.lose(atEnd, fmt.Sprint(err, " ", last))
			}
		},
	}
}
