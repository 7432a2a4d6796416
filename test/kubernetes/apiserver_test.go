//go:build process

package kubernetes

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/launch"
	"github.com/kvorum/kvorum/internal/testenv/port"
	"github.com/kvorum/kvorum/internal/testenv/program"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

const token = "test"

// apiserver is a running kube-apiserver.
type apiserver struct {
	url    string
	client *http.Client
	child  *launch.Child
	output output
}

// startAPIServer starts the kube-apiserver on the PATH, which stores its objects at the
// endpoints, and waits until it is ready.
func startAPIServer(t *testing.T, endpoints []string) *apiserver {
	t.Helper()
	a := launchAPIServer(t, endpoints)
	wait.For(t, "kube-apiserver to be ready", a.ready)
	return a
}

func launchAPIServer(t testing.TB, endpoints []string, flags ...string) *apiserver {
	t.Helper()
	address := port.Free(t)
	a := &apiserver{
		url: "https://" + address,
		client: &http.Client{Transport: &http.Transport{
			TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, // it makes its certificate itself
			MaxIdleConns:    100, MaxIdleConnsPerHost: 100,
		}},
	}
	if len(endpoints) > 0 {
		flags = append(flags, "--etcd-servers=http://"+strings.Join(endpoints, ",http://"))
	}
	cmd := program.APIServer(t, address, token, flags...)
	cmd.Stdout, cmd.Stderr = &a.output, &a.output
	a.child = launch.Start(t, cmd)
	return a
}

func (a *apiserver) kill() { a.child.Kill() }

func (a *apiserver) ready() bool {
	status, _, err := a.do(context.Background(), http.MethodGet, "/readyz", nil)
	return err == nil && status == http.StatusOK
}

func (a *apiserver) open(ctx context.Context, method, path string, body any) (*http.Response, error) {
	var encoded bytes.Buffer
	if body != nil {
		if err := json.NewEncoder(&encoded).Encode(body); err != nil {
			return nil, err
		}
	}
	r, err := http.NewRequestWithContext(ctx, method, a.url+path, &encoded)
	if err != nil {
		return nil, err
	}
	r.Header.Set("Authorization", "Bearer "+token)
	r.Header.Set("Content-Type", "application/json")
	return a.client.Do(r)
}

func (a *apiserver) do(ctx context.Context, method, path string, body any) (status int, reply []byte, err error) {
	response, err := a.open(ctx, method, path, body)
	if err != nil {
		return 0, nil, err
	}
	defer response.Body.Close()
	reply, err = io.ReadAll(response.Body)
	return response.StatusCode, reply, err
}

var cacheFills = regexp.MustCompile(`(?m)^apiserver_watch_cache_initializations_total\{.*resource="configmaps".*\} (\d+)`)

// cacheFills returns how often the server has read all config maps into its watch cache.
func (a *apiserver) cacheFills(t *testing.T) string {
	t.Helper()
	_, metrics, err := a.do(t.Context(), http.MethodGet, "/metrics", nil)
	found := cacheFills.FindSubmatch(metrics)
	if err != nil || found == nil {
		t.Fatalf("kube-apiserver does not say how often it has filled the watch cache: %v", err)
	}
	return string(found[1])
}

// configMap is an object of the API.
type configMap struct {
	Metadata struct {
		Name            string `json:"name"`
		ResourceVersion string `json:"resourceVersion,omitempty"`
	} `json:"metadata"`
	Data map[string]string `json:"data,omitempty"`
}

const configMaps = "/api/v1/namespaces/default/configmaps"

// load changes and reads objects until its context ends.
type load struct {
	api *apiserver

	mu       sync.Mutex
	fault    string // what is being done to the members
	counts   map[string]*counts
	failures []string
	changes  map[string]bool // resource versions of the acknowledged changes
}

// counts are those of the requests during one kind of fault.
type counts struct {
	requests, retries int
	slowest           time.Duration
}

func (l *load) begin(fault string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.fault = fault
	if l.counts[fault] == nil {
		l.counts[fault] = &counts{}
	}
}

const kill = "kill of the leader"

// request reports whether a request was executed as far as the client knows. A write that is
// in progress at a member that is killed has no response, and kube-apiserver cannot know
// whether it was executed. Its clients have to repeat it.
func (l *load) request(method, path string, body, reply any) bool {
	for repeated := false; ; repeated = true {
		began := time.Now()
		status, text, err := l.api.do(context.Background(), method, path, body)
		took := time.Since(began)
		if err == nil && status < 300 {
			err = json.Unmarshal(text, reply)
		} else if err == nil {
			err = errors.New(string(text))
		}
		l.mu.Lock()
		c := l.counts[l.fault]
		c.requests++
		c.slowest = max(c.slowest, took)
		unknown := l.fault == kill && !repeated && method != http.MethodGet && bytes.Contains(text, []byte("error reading from server"))
		switch {
		case unknown:
			c.retries++
		case err != nil && repeated && status == http.StatusConflict: // it was executed
		case err != nil:
			l.failures = append(l.failures, fmt.Sprintf("%s %s during the %s, after %v: %d, %v", method, path, l.fault, took, status, err))
		}
		l.mu.Unlock()
		if !unknown {
			return err == nil
		}
	}
}

// run creates an object, changes it and reads it, over and over.
func (l *load) run(ctx context.Context, writer int) {
	for i := 0; ctx.Err() == nil; i++ {
		var m, read configMap
		m.Metadata.Name = fmt.Sprintf("writer-%d-%d", writer, i)
		path := configMaps + "/" + m.Metadata.Name
		if !l.request(http.MethodPost, configMaps, m, &m) {
			continue
		}
		l.acknowledged(m)
		m.Data = map[string]string{"n": strconv.Itoa(i)}
		if !l.request(http.MethodPut, path, m, &m) {
			continue
		}
		l.acknowledged(m)
		if l.request(http.MethodGet, path, nil, &read) && read.Metadata.ResourceVersion != m.Metadata.ResourceVersion {
			l.mu.Lock()
			l.failures = append(l.failures, fmt.Sprintf("%s has version %s after it was changed at %s", path, read.Metadata.ResourceVersion, m.Metadata.ResourceVersion))
			l.mu.Unlock()
		}
		time.Sleep(10 * time.Millisecond)
	}
}

func (l *load) acknowledged(m configMap) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.changes[m.Metadata.ResourceVersion] = true
}

// watcher receives the changes of all config maps on one connection.
type watcher struct {
	mu       sync.Mutex
	versions []int64 // of the events, in their order
	err      error   // why the connection has ended
}

func (w *watcher) run(ctx context.Context, a *apiserver, from string) {
	err := func() error {
		response, err := a.open(ctx, http.MethodGet, configMaps+"?watch=1&resourceVersion="+from, nil)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		lines := bufio.NewScanner(response.Body)
		lines.Buffer(nil, 1<<20)
		for lines.Scan() {
			var event struct {
				Type   string
				Object configMap
			}
			if err := json.Unmarshal(lines.Bytes(), &event); err != nil {
				return err
			}
			version, err := strconv.ParseInt(event.Object.Metadata.ResourceVersion, 10, 64)
			if err != nil || event.Type == "ERROR" {
				return fmt.Errorf("the watch received %s", lines.Text())
			}
			w.mu.Lock()
			w.versions = append(w.versions, version)
			w.mu.Unlock()
		}
		return errors.Join(lines.Err(), errors.New("the watch ended"))
	}()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.err = err
}

// TestKubeAPIServer restarts all members below a kube-apiserver one after the other, and kills
// the leader. Its clients must not notice.
func TestKubeAPIServer(t *testing.T) {
	testenv.Campaign(t)
	s := newStatefulSet(t)
	for _, p := range s.pods {
		p.container.Command = append(p.container.Command, "--watch-progress-notify-interval=5s")
	}
	s.start(0, 1, 2)
	api := startAPIServer(t, s.client.Endpoints())
	defer func() {
		if t.Failed() {
			t.Logf("the end of the output of kube-apiserver:\n%s", lastLines(api.output.String(), 60))
		}
	}()

	l := &load{api: api, counts: map[string]*counts{}, changes: map[string]bool{}}
	l.begin("rolling restart")
	var list configMap
	if !l.request(http.MethodGet, configMaps, nil, &list) {
		t.Fatal(l.failures)
	}
	fills := api.cacheFills(t)
	var writers, watching sync.WaitGroup
	defer watching.Wait()
	watchCtx, stopWatching := context.WithCancel(t.Context())
	defer stopWatching()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	watchers := make([]watcher, 3)
	for i := range watchers {
		watching.Go(func() { watchers[i].run(watchCtx, api, list.Metadata.ResourceVersion) })
	}
	for i := range 4 {
		writers.Go(func() { l.run(ctx, i) })
	}
	steady := func() { time.Sleep(2 * time.Second) } // a load without a fault in between

	for range 3 {
		l.begin("rolling restart")
		for _, i := range []int{2, 1, 0} {
			s.delete(syscall.SIGTERM, i)
			s.start(i)
			steady()
		}
		leader := s.leader()
		l.begin(kill)
		s.delete(syscall.SIGKILL, leader)
		steady()
		s.start(leader)
		steady()
	}
	stop()
	writers.Wait()

	for i := range watchers {
		w := &watchers[i]
		wait.For(t, "all events", func() bool {
			w.mu.Lock()
			defer w.mu.Unlock()
			return w.err != nil || len(w.versions) >= len(l.changes)
		})
		w.mu.Lock()
		seen, last := map[string]bool{}, int64(0)
		for _, version := range w.versions {
			if version <= last {
				t.Errorf("watcher %d received the event of version %d after that of %d", i, version, last)
			}
			seen[strconv.FormatInt(version, 10)], last = true, version
		}
		for version := range l.changes {
			if !seen[version] {
				t.Errorf("watcher %d has missed the event of version %s", i, version)
			}
		}
		if w.err != nil {
			t.Errorf("watcher %d: %v", i, w.err)
		}
		w.mu.Unlock()
	}
	if now := api.cacheFills(t); now != fills {
		t.Errorf("the watch cache was filled %s times, %s before the faults", now, fills)
	}
	for _, failure := range l.failures {
		t.Error(failure)
	}
	for fault, c := range l.counts {
		t.Logf("%s: %d requests, the slowest took %v, %d were repeated", fault, c.requests, c.slowest, c.retries)
	}
	t.Logf("%d changes, %d events for each of %d watchers", len(l.changes), len(watchers[0].versions), len(watchers))
}

// leader returns the ordinal of the pod that leads.
func (s *statefulSet) leader() int {
	s.t.Helper()
	leader := -1
	wait.For(s.t, "a leader", func() bool {
		for i, endpoint := range s.client.Endpoints() {
			if r, err := s.client.Status(s.t.Context(), endpoint); err == nil && r.Leader == r.Header.MemberId {
				leader = i
				return true
			}
		}
		return false
	})
	return leader
}

func lastLines(text string, n int) string {
	lines := strings.Split(strings.TrimSpace(text), "\n")
	return strings.Join(lines[max(0, len(lines)-n):], "\n")
}

// TestManifests creates the objects in deploy/kubernetes.
func TestManifests(t *testing.T) {
	testenv.Campaign(t)
	s := newStatefulSet(t)
	s.start(0, 1, 2)
	api := startAPIServer(t, s.client.Endpoints())
	for _, args := range []string{"apply --validate=strict -k ../../deploy/kubernetes", "get -o name service,pdb,statefulset"} {
		kubectl := exec.Command("kubectl", append([]string{"--server=" + api.url, "--token=" + token, "--insecure-skip-tls-verify"}, strings.Fields(args)...)...)
		kubectl.Env = append(os.Environ(), "KUBECONFIG=/dev/null", "HOME="+t.TempDir())
		out, err := kubectl.CombinedOutput()
		t.Logf("kubectl %s\n%s", args, out)
		if err != nil || strings.Contains(string(out), "Warning") {
			t.Error(err)
		}
	}
}
