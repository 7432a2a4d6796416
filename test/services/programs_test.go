//go:build process && unix

package services

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/port"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// need skips the test outside a campaign, or unless the programs are installed.
func need(t *testing.T, programs ...string) {
	testenv.Campaign(t)
	for _, name := range programs {
		if _, err := exec.LookPath(name); err != nil {
			t.Skip(err)
		}
	}
}

// daemon starts another program, and ends it with its children.
func daemon(t *testing.T, args ...string) *cluster.Command {
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Dir, cmd.SysProcAttr = t.TempDir(), &syscall.SysProcAttr{Setpgid: true}
	p := cluster.Launch(t, cmd)
	t.Cleanup(func() { _ = syscall.Kill(-p.Child.Process.Pid, syscall.SIGKILL) })
	return p
}

// dnsPort returns a port for a program that listens by UDP on 127.0.0.2. That on 127.0.0.1 is the reservation.
func dnsPort(t *testing.T) string {
	_, number, _ := net.SplitHostPort(port.Free(t))
	return number
}

func dig(addr string, args ...string) string {
	host, number, _ := net.SplitHostPort(addr)
	out, _ := exec.Command("dig",
		append([]string{"-p", number, "@" + host, "+time=1", "+tries=1"}, args...)...).Output()
	return string(out)
}

func startCoreDNS(t *testing.T, n cluster.User) (addr string) {
	number := dnsPort(t)
	daemon(t, "coredns", "-conf", writeFile(t, t.TempDir(), "Corefile",
		fmt.Sprintf("services:%s {\n bind 127.0.0.2\n etcd {\n  path /kvorum\n  endpoint http://%s\n }\n}\n",
			number, n.Addr())))
	return "127.0.0.2:" + number
}

func TestPrograms_Resolvers(t *testing.T) {
	need(t, "dig", "unbound", "coredns")
	n := cluster.Start(t, cluster.Options{DNS: true}).User()
	for i := range 101 {
		n.Want(fmt.Sprintf("PUT services/web/n%d", i), fmt.Sprintf("addr=10.0.0.%d:80&ttl=600", i+1), 200, "")
	}
	n.Run("drain web/n100")
	number := dnsPort(t)
	daemon(t, "unbound", "-d", "-c", writeFile(t, t.TempDir(), "unbound.conf", fmt.Sprintf(`server:
  interface: 127.0.0.2@%s
  username: ""
  chroot: ""
  pidfile: ""
  use-syslog: no
  qname-minimisation-strict: yes
  harden-below-nxdomain: yes
  domain-insecure: kvorum.internal
  do-not-query-localhost: no
  module-config: iterator
stub-zone:
  name: kvorum.internal
  stub-addr: %s
`, number, strings.Replace(n.DNS(), ":", "@", 1))))
	for _, q := range [][3]string{
		{n.DNS(), "web.service.kvorum.internal", "A"},
		{n.DNS(), "_web._tcp.service.kvorum.internal", "SRV"},
		{"127.0.0.2:" + number, "web.service.kvorum.internal", "A"},
		{"127.0.0.2:" + number, "_web._tcp.service.kvorum.internal", "SRV"},
		{startCoreDNS(t, n), "web.services", "A"},
	} {
		wait.For(t, fmt.Sprint(q), func() bool { return strings.Contains(dig(q[0], q[1], q[2]), "ANSWER: 100,") })
	}
}

func TestPrograms_PrometheusAndTraefik(t *testing.T) {
	need(t, "prometheus", "traefik")
	member := cluster.Start(t, cluster.Options{}).User()
	n, dir := member.ViaProxy(""), t.TempDir()
	prometheus, traefik := cluster.At(t, port.Free(t)), cluster.At(t, port.Free(t))
	n.Run("put traefik/http/routers/kv/rule Path(`/kv`)")
	n.Run("put traefik/http/routers/kv/service web")
	daemon(t, "prometheus", "--web.listen-address="+prometheus.Addr(),
		"--config.file="+writeFile(t, dir, "p.yaml", fmt.Sprintf(`
scrape_configs:
- {job_name: http, http_sd_configs: [{url: "http://%s/api/v1/services?format=prometheus", refresh_interval: 1s}]}
- {job_name: consul, consul_sd_configs: [{server: "%[1]s", refresh_interval: 1s}]}
`, n.Addr())))
	daemon(t, "traefik", "--entrypoints.web.address="+traefik.Addr(), "--global.checknewversion=false",
		"--providers.etcd.endpoints="+n.Addr(),
		"--providers.consulcatalog.endpoint.address="+n.Addr(), "--providers.consulcatalog.watch=true")
	for _, id := range []string{"n1", "n2"} {
		_, addr := register(n, id, quickChecks, "--tag=traefik.http.routers.web.rule=Path(`/consul`)",
			"--also=traefik/http/services/web/loadbalancer/servers/{id}/url=http://{addr}")
		lists(n, "web", id+":passing")
		pid := fmt.Sprint(backendAt(t, addr).Pid)
		traefik.Await("GET /consul", pid)
		traefik.Await("GET /kv", pid)
		for _, job := range []string{"http", "consul"} {
			prometheus.Await("GET targets", fmt.Sprintf(`{"instance":%q,"job":%q}`, addr, job))
		}
		n.Run("drain web/" + id)
	}
}

// startHAProxy starts HAProxy with the configuration of the manual. It does not retry, which would hide failures.
func startHAProxy(t *testing.T, n cluster.User) cluster.User {
	haproxy := cluster.At(t, port.Free(t))
	daemon(t, "haproxy", "-f", writeFile(t, t.TempDir(), "haproxy.cfg", fmt.Sprintf(`resolvers kvorum
  nameserver k tcp@%s
  accepted_payload_size 65535
listen web
  mode http
  retries 0
  timeout connect 10s
  timeout client 1m
  timeout server 1m
  bind %s
  server-template web 20 _web._tcp.service.kvorum.internal resolvers kvorum init-addr none resolve-opts allow-dup-ip
`, n.DNS(), haproxy.Addr())))
	return haproxy
}

func TestPrograms_HAProxyAppliesWeights(t *testing.T) {
	need(t, "haproxy")
	n := cluster.Start(t, cluster.Options{DNS: true}).User()
	register := func(id string, weight int) {
		backend := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, id) }))
		t.Cleanup(backend.Close)
		n.Want("PUT services/web/"+id, fmt.Sprintf("addr=%s&ttl=600&weight=%d", backend.Listener.Addr(), weight), 200, "")
	}
	register("stable", 100)
	haproxy := startHAProxy(t, n)
	haproxy.Await("GET /", "stable")
	register("canary", 5)
	haproxy.Await("GET /", "canary")
	wait.For(t, "the canary to get 5 of 105 requests", func() bool {
		counts := map[string]int{}
		for range 210 {
			counts[haproxy.Send("GET /", "").Body]++
		}
		t.Log(counts)
		return counts["canary"] >= 8 && counts["canary"] <= 12 && len(counts) == 2
	})
}

func TestPrograms_ConsulCLI(t *testing.T) {
	need(t, "consul")
	n := cluster.Start(t, cluster.Options{}).User()
	consul := func(args ...string) *cluster.Command {
		return daemon(t, append([]string{"env", "CONSUL_HTTP_ADDR=" + n.Addr(), "CHECKPOINT_DISABLE=1", "consul"}, args...)...)
	}
	n.Want("PUT services/web/n1", "addr=10.0.0.1:80&ttl=600&tag=Prod", 200, "")
	watch := consul("watch", "-type=service", "-service=Web", "-tag=prod", "cat")
	watch.Prints(`"web-n1"`)
	n.Want("PUT services/web/n2", "addr=10.0.0.2:80&ttl=600&tag=prod&failing=full", 200, "")
	watch.Prints(`"web-n2"`)
	for args, want := range map[string]string{
		"watch -type=services": `"web"`, "watch -type=nodes": "10.0.0.2", "watch -type=checks -state=critical": "full",
		"watch -type=checks -service=web": "service:web-n1", "catalog datacenters": "dc1", "catalog nodes": "10.0.0.1",
		"catalog services -tags": "Prod,prod", "catalog nodes -service=web": "10.0.0.2",
		"kv get a": "response code: 501", "catalog services -datacenter=dc2": "web",
	} {
		p := consul(strings.Fields(args)...)
		if code := p.ExitCode(); !strings.Contains(p.Output(), want) || (code != 0) != strings.HasPrefix(want, "response") {
			t.Errorf("consul %s: exit code %d, want the output %s", args, code, want)
		}
	}
}

func TestPrograms_ConsulTemplate(t *testing.T) {
	need(t, "consul-template")
	member := cluster.Start(t, cluster.Options{}).User()
	n, dir := member.ViaProxy(""), t.TempDir()
	render := func(name, text string) *cluster.Command {
		return daemon(t, "consul-template", "-consul-addr="+n.Addr(),
			"-template="+writeFile(t, dir, name+".tmpl", text)+":"+dir+"/"+name)
	}
	n.Want("PUT services/web/n1", "addr=10.0.0.1:80&ttl=600&tag=v1.2&weight=7", 200, "")
	render("web", `{{datacenters}} {{len nodes}} {{range services}}{{.Name}}{{end}}`+
		`{{range service "v1.2.web"}} {{.Address}}:{{.Port}}/{{.Weights.Passing}}{{end}}`+
		`{{range service "web" "any"}} {{.Status}}{{end}}`)
	awaitFile(t, dir+"/web", "[dc1] 1 web 10.0.0.1:80/7 passing")
	n.Want("PUT services/web/n2", "addr=10.0.0.2:80&ttl=600&tag=v1.2", 200, "")
	n.Run("drain web/n1")
	awaitFile(t, dir+"/web", "[dc1] 2 web 10.0.0.2:80/100 critical passing")
	render("key", `{{keyOrDefault "a" "b"}}`).Prints("/v1/kv/a is not supported")
}

func TestPrograms_RollingRestartLosesNoRequest(t *testing.T) {
	need(t, "nginx", "haproxy")
	n := cluster.Start(t, cluster.Options{DNS: true}).User()
	dir := t.TempDir()
	nginx := cluster.At(t, port.Free(t))
	first, _ := register(n, "n1")
	second, _ := register(n, "n2")
	lists(n, "web", "n1:passing n2:passing")

	// nginx does not retry, which would hide failures.
	template := writeFile(t, dir, "nginx.tmpl", fmt.Sprintf(`daemon off; pid %s/pid; error_log stderr; events {}
http { access_log off; client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
  upstream web { {{range service "web"}}server {{.Addr}} weight={{.Weight}}; {{else}}server 127.0.0.1:1 down;{{end}} }
  server { listen %s; location / { proxy_pass http://web; proxy_next_upstream off; } } }`, dir, nginx.Addr()))
	n.Run(fmt.Sprintf("sync /lb/ --once --template=%s:%s/nginx.conf", template, dir))
	daemon(t, "nginx", "-p", dir, "-c", dir+"/nginx.conf")
	n.Start("sync", "/lb/", "--template="+template+":"+dir+"/nginx.conf",
		"--exec=nginx -s reload -p "+dir+" -c "+dir+"/nginx.conf")
	haproxy := startHAProxy(t, n)

	var stop atomic.Bool
	var load sync.WaitGroup
	defer load.Wait()
	defer stop.Store(true)
	for name, balancer := range map[string]cluster.User{"nginx": nginx, "HAProxy": haproxy} {
		wait.For(t, name, func() bool { return balancer.Send("GET /", "").Status == 200 })
		load.Go(func() {
			statuses := map[int]int{}
			for ; !stop.Load(); time.Sleep(5 * time.Millisecond) {
				statuses[balancer.With("Connection", "close").Send("GET /", "").Status]++
			}
			if t.Logf("%s: responses by status: %v", name, statuses); len(statuses) > 1 {
				t.Errorf("requests through %s have failed", name)
			}
		})
	}
	for id, old := range map[string]*cluster.Command{"n1": first, "n2": second} {
		old.Signal(syscall.SIGTERM)
		old.ExitCode()
		_, addr := register(n, id)
		lists(n, "web", "n1:passing n2:passing")
		haproxy.Await("GET /", fmt.Sprint(backendAt(t, addr).Pid))
	}
}
