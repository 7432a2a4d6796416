package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/client"
)

const (
	folder      = "/app/"
	serviceSize = 20 // instances of each service
	resolved    = 5  // services that a machine uses
	ttl         = 10 * time.Second
)

var kinds = map[string]func(*machine, context.Context) error{
	"client": (*machine).startClient, "plain": (*machine).startPlain, "poller": (*machine).startPoller,
}

type machine struct {
	*fleet
	number int
	value  string // the last one that it has applied
}

func (m *machine) name() string    { return fmt.Sprint("machine-", m.number) }
func (m *machine) address() string { return fmt.Sprint("127.0.0.1:", 1+m.number%65535) }

// service returns the machine's own service, or the one at a distance after it.
func (m *machine) service(distance int) string {
	return fmt.Sprint("service-", (m.number/serviceSize+distance)%max(m.size/serviceSize, 1))
}

func (m *machine) apply(keys map[string]string) error {
	if keys["pool"] != m.value {
		m.value = keys["pool"]
		m.count(m.value)
	}
	return nil
}

// startClient follows the folder, reports, registers and resolves, with kvorum's client.
func (m *machine) startClient(ctx context.Context) error {
	c, err := client.New(m.config)
	if err != nil {
		return err
	}
	_, err = client.Follow(ctx, c, folder, &client.FollowOptions[map[string]string]{Machine: m.name(), Apply: m.apply})
	if err == nil {
		_, err = c.Register(ctx, m.service(0), client.Instance{ID: m.name(), Addr: m.address()}, nil)
	}
	for distance := 1; distance <= resolved && err == nil; distance++ {
		_, err = c.Resolve(ctx, m.service(distance))
	}
	return err
}

// startPlain has one watch and one lease, with etcd's client.
func (m *machine) startPlain(ctx context.Context) error {
	c, err := clientv3.New(m.config)
	if err != nil {
		return err
	}
	changes := c.Watch(ctx, folder+"pool")
	lease, err := c.Grant(ctx, int64(ttl/time.Second))
	if err != nil {
		return err
	}
	renewals, err := c.KeepAlive(ctx, lease.ID)
	if err != nil {
		return err
	}
	go func() {
		for range renewals {
		}
	}()
	go func() {
		for r := range changes {
			for _, e := range r.Events {
				m.count(string(e.Kv.Value))
			}
		}
	}()
	_, err = c.Put(ctx, "/kvorum/services/"+m.service(0)+"/"+m.name(), m.address(), clientv3.WithLease(lease.ID))
	return err
}

// startPoller follows the folder, reports and registers over HTTP.
func (m *machine) startPoller(ctx context.Context) error {
	web := &http.Client{Transport: &http.Transport{TLSClientConfig: m.config.TLS}}
	query := url.Values{"prefix": {folder}, "machine": {m.name()}, "process": {m.name()}}
	poll := func() error {
		var content struct {
			Keys    map[string]string
			Version string
		}
		if err := m.call(ctx, web, http.MethodPost, "folder?"+query.Encode(), &content); err != nil {
			return err
		}
		query.Set("version", content.Version)
		return m.apply(content.Keys)
	}
	register := func() error {
		return m.call(ctx, web, http.MethodPut, "services/"+m.service(0)+"/"+m.name()+"?addr="+m.address(), new(any))
	}
	if err := poll(); err != nil {
		return err
	}
	go repeat(ctx, 0, poll)
	go repeat(ctx, ttl/3, register)
	return register()
}

func (m *machine) call(ctx context.Context, web *http.Client, method, path string, result any) error {
	endpoint := m.config.Endpoints[m.number%len(m.config.Endpoints)]
	request, err := http.NewRequestWithContext(ctx, method, endpoint+"/api/v1/"+path, nil)
	if err != nil {
		return err
	}
	response, err := web.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return err
	}
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s %s: %s: %s", method, path, response.Status, body)
	}
	return json.Unmarshal(body, result)
}

// repeat calls do at an interval, and a second after an error.
func repeat(ctx context.Context, interval time.Duration, do func() error) {
	for pause := interval; ctx.Err() == nil; {
		time.Sleep(pause)
		pause = interval
		if do() != nil {
			pause = time.Second
		}
	}
}
