//go:build process

package world

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/kvorum/kvorum/internal/system/pause"
)

// fleetNames alternate between the three kinds of machine. They include programNames and agentNames.
var fleetNames = func() (names []string) {
	for i := range 20 {
		names = append(names, fmt.Sprint([]string{"program", "agent", "poller"}[i%3], i/3+1))
	}
	return names
}()

// reportName returns the name under which a machine reports. In a fleet, the seed decides which one comes first.
func (w *world) reportName(machine string) string {
	if !w.has(withFleet) {
		return machine
	}
	return fmt.Sprintf("%02d-%s", (uint64(slices.Index(fleetNames, machine))+w.Seed)%uint64(len(fleetNames)), machine)
}

func (w *world) deployFleet() {
	for _, name := range fleetNames {
		switch m := w.machines[name]; {
		case strings.HasPrefix(name, "agent"):
			m.supervise(w.runAgent)
		case strings.HasPrefix(name, "poller"):
			m.supervise(w.runPoller)
		default:
			m.supervise(func(p *process) error { return p.runFollower(p.ctx, w.reportName(name)) })
		}
	}
}

// A poller is a program that takes part in rollouts over HTTP, through the proxy, as the manual describes.
type poller struct {
	*process
	client          *http.Client
	password, token string

	version string
	failure error // of the content with that version
}

type polled struct {
	Version   string
	Candidate bool
	Keys      map[string]string
}

func (w *world) runPoller(process *process) error {
	transport := &http.Transport{DialContext: process.dial}
	defer transport.CloseIdleConnections()
	p := &poller{process: process, client: &http.Client{Transport: transport}, password: w.passwordOf(shopUser), token: rand.Text()}
	for wait := time.Duration(0); p.ctx.Err() == nil; {
		content, err := p.poll(p.ctx, wait, false)
		// The first poll has no version, and takes over the report. Only the second can tell that the store was lost.
		isFirst := err == nil && p.version == ""
		if kept := p.polled.Load(); kept != nil && (isFirst || hasStatus(err, http.StatusConflict)) {
			content, err = *kept, nil
		}
		if err != nil {
			p.logf("poll: %v", err)
			pause.For(p.ctx, 250*time.Millisecond)
			continue
		}
		if !content.Candidate {
			p.polled.Store(&content)
		}
		p.use(content)
		wait = 20 * time.Second
		if content.Candidate || p.failure != nil {
			wait = time.Second
		}
	}
	if !p.isKilled() {
		_, _ = p.poll(context.WithoutCancel(p.ctx), 0, true) // otherwise the report expires
	}
	return nil
}

// use applies and checks a content. It retries one that has failed, unless that is a candidate.
func (p *poller) use(content polled) {
	isNew := content.Version != p.version
	if !isNew && content.Candidate == (p.failure != nil) {
		return
	}
	var failure error
	next := settings(content.Keys)
	if loaded := p.service.loaded.Load(); loaded == nil || !maps.Equal(*loaded, next) {
		failure = p.service.load(next)
	}
	if failure == nil {
		ctx, cancel := context.WithTimeout(p.ctx, 3*time.Second)
		defer cancel()
		failure = p.service.check(ctx)
	}
	if p.ctx.Err() == nil {
		p.version, p.failure = content.Version, failure
	}
}

func (p *poller) poll(ctx context.Context, wait time.Duration, stopping bool) (content polled, err error) {
	ctx, cancel := context.WithTimeout(ctx, wait+5*time.Second)
	defer cancel()
	query := url.Values{
		"prefix": {folderPrefix}, "machine": {p.w.reportName(p.name)}, "process": {p.token},
		"version": {p.version}, "wait": {wait.String()}, "stopping": {fmt.Sprint(stopping)},
	}
	if p.failure != nil {
		query.Set("error", p.failure.Error())
	}
	target := p.w.machines[proxyName].url(clientPort) + "/api/v1/folder?" + query.Encode()
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, target, nil)
	must(err)
	if p.w.has(withPasswords) {
		request.SetBasicAuth(shopUser, p.password)
	}
	response, err := p.client.Do(request)
	if err != nil {
		return content, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if response.StatusCode != http.StatusOK {
		return content, &statusError{response.StatusCode, string(body)}
	}
	err = cmp.Or(err, json.Unmarshal(body, &content))
	return content, err
}
