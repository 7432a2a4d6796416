//go:build process

package services

import (
	"flag"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/kvorum/kvorum/internal/testenv/cputime"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// These tests print measurements. They fail only for wrong results, not for slow ones.

// change returns the time from an action until a long poll returns a list without a text.
func change(n cluster.User, service, gone string, action func()) time.Duration {
	r := n.Want("GET services/"+service, "", 200, gone)
	began := time.Now()
	action()
	for strings.Contains(r.Body, gone) {
		r = n.Want("GET services/"+service+"?since="+r.Header.Get("Kvorum-Revision"), "", 200, "")
	}
	return time.Since(began)
}

func TestGoals_FailureDetection(t *testing.T) {
	need(t)
	n := cluster.Start(t, cluster.Options{}).User()
	_, addr := register(n, "n1")
	lists(n, "web", "n1:passing")
	backend := backendAt(t, addr)
	t.Logf("hung service is out after %v (goal: 5s)",
		change(n, "web", addr, func() { must(t, backend.Signal(syscall.SIGSTOP)) }))
	must(t, backend.Signal(syscall.SIGCONT))
	lists(n, "web", "n1:passing")
	t.Logf("crashed child is out after %v (goal: 100ms)", change(n, "web", addr, func() { must(t, backend.Kill()) }))
}

func TestGoals_MinuteWithoutMembers(t *testing.T) {
	need(t)
	c := cluster.Start(t, cluster.Options{Members: 3, Proxy: true, DNS: true})
	proxy := c.User()
	register(c.Admin(), "direct")
	register(proxy, "proxied")
	lists(proxy, "web", "direct:passing proxied:passing")
	before := proxy.Revision()
	for _, s := range c.Members {
		s.Kill()
	}
	for range 60 {
		time.Sleep(time.Second)
		if r := query(proxy, "web.service", dns.TypeSRV); len(r.Answer) != 2 {
			t.Fatalf("during the outage: %v", r)
		}
	}
	c.StartAll()
	time.Sleep(15 * time.Second) // longer than the TTL
	if after := proxy.Revision(); after != before {
		t.Errorf("instances were dropped between the revisions %s and %s", before, after)
	}
}

func TestGoals_Propagation(t *testing.T) {
	need(t)
	member := cluster.Start(t, cluster.Options{Members: 3, DNS: true}).User()
	proxy := member.ViaProxy("")
	put := func(i int) {
		member.Want("PUT services/web/n1", fmt.Sprintf("addr=10.0.%d.%d:80&ttl=600", i/250, i%250+1), 200, "")
	}
	put(0)
	resolves(proxy, "web", "NOERROR 10.0.0.1")
	var polls, queries []time.Duration
	for i := range 500 {
		old, began := fmt.Sprintf("10.0.%d.%d", i/250, i%250+1), time.Now()
		polls = append(polls, change(proxy, "web", old+":80", func() { put(i + 1) }))
		for query(proxy, "web.service", dns.TypeA).Answer[0].(*dns.A).A.String() == old {
		}
		queries = append(queries, time.Since(began))
	}
	for name, times := range map[string][]time.Duration{"long poll": polls, "DNS": queries} {
		slices.Sort(times)
		t.Logf("from a PUT at a member to %s at a proxy: p50 %v, p99 %v (goal: 20ms)", name, times[250], times[495])
	}
}

var instances = flag.Int("instances", 50_000, "for how many instances TestGoals_Heartbeats sends heartbeats")

// TestGoals_Heartbeats sends heartbeats by HTTP for many instances.
func TestGoals_Heartbeats(t *testing.T) {
	need(t)
	count := *instances
	c := cluster.Start(t, cluster.Options{})
	server, n := c.Members[0], c.User()
	round := func(length time.Duration) {
		var next atomic.Int64
		var senders sync.WaitGroup
		began := time.Now()
		for range 128 {
			senders.Go(func() {
				for i := int(next.Add(1)); i <= count && !t.Failed(); i = int(next.Add(1)) {
					time.Sleep(time.Until(began.Add(length * time.Duration(i) / time.Duration(count))))
					r := n.Send(fmt.Sprintf("PUT services/s%d/n%d", i%500, i),
						fmt.Sprintf("addr=10.%d.%d.%d:80&ttl=300", i>>16, i>>8&255, i&255))
					if r.Status != 200 {
						t.Errorf("heartbeat: %v", r)
					}
				}
			})
		}
		senders.Wait()
	}
	began := time.Now()
	round(0)
	t.Logf("registering %d instances took %v", count, time.Since(began))
	revision := n.Revision()
	before, err := cputime.Of(server.PID())
	must(t, err)
	began = time.Now()
	round(10 * time.Second)
	round(10 * time.Second)
	after, err := cputime.Of(server.PID())
	must(t, err)
	t.Logf("two heartbeats of each in %v: %.2f cores at one per 10 s (goal: 0.5), peak memory %d MiB (goal: 500 MB)",
		time.Since(began), (after-before).Seconds()/20, server.PeakMiB())
	if now := n.Revision(); now != revision {
		t.Errorf("heartbeats have moved the revision from %s to %s", revision, now)
	}
}

// queriesPerSecond asks for the three A records of a name from 16 sockets, for three seconds.
func queriesPerSecond(t *testing.T, addr, name string) float64 {
	question := new(dns.Msg).SetQuestion(name, dns.TypeA)
	wait.For(t, name, func() bool {
		r, err := dns.Exchange(question, addr)
		return err == nil && len(r.Answer) == 3
	})
	query, err := question.Pack()
	must(t, err)
	const length = 3 * time.Second
	var answered atomic.Int64
	var clients sync.WaitGroup
	for range 16 {
		conn, err := net.Dial("udp", addr)
		must(t, err)
		defer conn.Close()
		must(t, conn.SetDeadline(time.Now().Add(length)))
		clients.Go(func() {
			for response := make([]byte, 512); ; {
				_, _ = conn.Write(query) // Read fails too
				if _, err := conn.Read(response); err != nil {
					return
				}
				if response[7] == 3 { // the number of answers
					answered.Add(1)
				}
			}
		})
	}
	clients.Wait()
	return float64(answered.Load()) / length.Seconds()
}

func TestGoals_DNSThroughput(t *testing.T) {
	need(t, "consul", "coredns")
	n := cluster.Start(t, cluster.Options{DNS: true}).User()
	etcd := cluster.Start(t, cluster.Options{Etcd: true}).User()
	consulPort := dnsPort(t)
	consul := cluster.At(t, "127.0.0.2:"+dnsPort(t))
	daemon(t, "consul", "agent", "-dev", "-log-level=err", "-bind=127.0.0.2", "-client=127.0.0.2",
		"-dns-port="+consulPort,
		"-http-port="+strings.TrimPrefix(consul.Addr(), "127.0.0.2:"), "-grpc-port=-1", "-server-port="+dnsPort(t),
		"-serf-lan-port="+dnsPort(t), "-serf-wan-port=-1", "-hcl=disable_update_check=true")
	consul.Await("GET /v1/status/leader", "127.0.0.2")
	for i := 1; i <= 3; i++ {
		n.Want(fmt.Sprintf("PUT services/web/n%d", i), fmt.Sprintf("addr=10.0.0.%d:80&ttl=600", i), 200, "")
		etcd.Run(fmt.Sprintf(`put /kvorum/services/web/n%d {"host":"10.0.0.%[1]d","port":80}`, i))
		consul.Want("PUT /v1/agent/service/register",
			fmt.Sprintf(`{"ID":"n%d","Name":"web","Address":"10.0.0.%[1]d","Port":80}`, i), 200, "")
	}
	own := queriesPerSecond(t, n.DNS(), "web.service.kvorum.internal.")
	for name, other := range map[string]float64{
		"Consul":          queriesPerSecond(t, "127.0.0.2:"+consulPort, "web.service.consul."),
		"CoreDNS on etcd": queriesPerSecond(t, startCoreDNS(t, etcd), "web.services."),
	} {
		t.Logf("queries per second: kvorum %.0f, %s %.0f: %.1f times (goal: 5)", own, name, other, own/other)
	}
}
