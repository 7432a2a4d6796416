//go:build process

package reference

import (
	"context"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"

	"github.com/miekg/dns"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/testenv/launch"
)

// instanceIDs are the instances of each team's service.
var instanceIDs = []string{"a", "b"}

// instances runs "kvorum register" for healthy web servers, which must pass without interruption.
type instances struct {
	*client
	store     *clientv3.Client
	processes []*launch.Child
	ports     []int            // sorted
	created   map[string]int64 // the create revision of each key that exists only while its instance passes
}

func startInstances(c *client) feature {
	f := &instances{client: c, store: c.connect()}
	for _, id := range instanceIDs {
		web := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
		c.t.Cleanup(web.Close)
		addr := web.Listener.Addr().(*net.TCPAddr)
		f.ports = append(f.ports, addr.Port)

		// The check's timeout is long, because a stall of the test must not make the instance unhealthy.
		f.processes = append(f.processes, c.start(fmt.Sprintf("register %s %s --id %s --check %s --check-timeout %v %s",
			c.team.service(), addr, id, web.URL, testTimeout, c.ttlFlag("s"))))
	}
	slices.Sort(f.ports)
	c.retry("register the instances", func(ctx context.Context) error {
		c.mustRun(f.processes...)
		if f.created = f.passing(); len(f.created) < len(instanceIDs) {
			return fmt.Errorf("only %v pass", f.created)
		}
		return nil
	})
	for _, l := range lookups {
		c.awaitPorts(l, c.team.service(), f.ports)
	}
	return f
}

func (f *instances) passing() map[string]int64 {
	created := map[string]int64{}
	for _, kv := range f.get(f.store, "/kvorum/services/"+f.team.service()+"/", clientv3.WithPrefix()).Kvs {
		created[string(kv.Key)] = kv.CreateRevision
	}
	return created
}

func (f *instances) check(int) {
	f.mustRun(f.processes...)
	if now := f.passing(); !maps.Equal(now, f.created) {
		f.t.Fatalf("an instance has stopped passing: the keys and their create revisions were %v, and are %v", f.created, now)
	}
	for _, l := range lookups {
		f.retry("look up the service by "+l.name, func(ctx context.Context) error {
			ports, err := l.ports(ctx, f.client, f.team.service())
			if err == nil && !slices.Equal(ports, f.ports) {
				f.t.Fatalf("%s returns the ports %v, want %v", l.name, ports, f.ports)
			}
			return err
		})
	}
}

func (f *instances) finish() {}

// canary moves an instance to another port in each round, which shows that discovery is not stale.
type canary struct{ *client }

func startCanary(c *client) feature { return canary{c} }

func (f canary) check(round int) {
	port := 1 + round%65535
	f.retry("move the canary", func(ctx context.Context) error {
		return f.request(ctx, fmt.Sprintf("PUT services/%s/one?addr=127.0.0.1:%d&ttl=3600", f.team.canary(), port), new(any))
	})
	for _, l := range lookups {
		f.awaitPorts(l, f.team.canary(), []int{port})
	}
}

func (f canary) finish() {}

// A lookup is a way to find a service.
type lookup struct {
	name  string
	ports func(ctx context.Context, c *client, service string) ([]int, error) // of the instances with traffic, sorted
}

var lookups = []lookup{{"HTTP", portsByHTTP}, {"DNS", portsByDNS}}

func (c *client) awaitPorts(l lookup, service string, want []int) {
	c.t.Helper()
	c.retry("look up "+service+" by "+l.name, func(ctx context.Context) error {
		ports, err := l.ports(ctx, c, service)
		if err == nil && !slices.Equal(ports, want) {
			return fmt.Errorf("the ports are %v, want %v", ports, want)
		}
		return err
	})
}

// serviceList is the response to "GET services/NAME".
type serviceList struct {
	Instances []struct {
		Status string
		Port   int
		Meta   map[string]string
	}
}

func portsByHTTP(ctx context.Context, c *client, service string) (ports []int, err error) {
	var list serviceList
	err = c.request(ctx, "GET services/"+service, &list)
	for _, instance := range list.Instances {
		ports = append(ports, instance.Port)
	}
	slices.Sort(ports)
	return ports, err
}

func portsByDNS(ctx context.Context, c *client, service string) (ports []int, err error) {
	query := new(dns.Msg).SetQuestion(service+".service.kvorum.internal.", dns.TypeSRV)
	response, err := dns.ExchangeContext(ctx, query, c.team.dns)
	if err != nil {
		return nil, err
	}
	if response.Rcode != dns.RcodeSuccess && response.Rcode != dns.RcodeNameError {
		return nil, fmt.Errorf("DNS returns %s", dns.RcodeToString[response.Rcode])
	}
	for _, record := range response.Answer {
		ports = append(ports, int(record.(*dns.SRV).Port))
	}
	slices.Sort(ports)
	return ports, nil
}
