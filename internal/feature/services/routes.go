package services

import (
	"context"
	"fmt"
	"maps"
	"math"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/connect/permission"
	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/feature/route/longpoll"
	"github.com/kvorum/kvorum/internal/feature/route/siblings"
)

// Routes returns the routes of services, and those that imitate Consul.
func (m *Module) Routes() []route.Route {
	var (
		name = route.Text("name", "Name of the service.")
		id   = route.Text("id", "ID of the instance.")
		tag  = route.List("tag", "Only instances with all these tags.")

		listHeaders = []route.Parameter{
			route.PollRevision, route.Integer(staleHeader, "The age of a stale list, in seconds."),
		}
		listStatuses = map[int]string{200: "The response for format=json.", 429: "The limit polled-ranges is reached."}

		reads, writes = needs(permission.Read), needs(permission.ReadWrite)
	)
	const instance, foreign = "/api/v1/services/{name}/{id}", "Another program has written the key."
	return append(route.Tagged("services", []route.Route{
		{
			Pattern: "GET /api/v1/services", Name: "listServices", Summary: "List the services",
			Parameters: []route.Parameter{route.Since, route.Wait, route.Text("format", "json or prometheus."), tag},
			Serve:      m.getServices, Returns: summaryList{}, Headers: listHeaders, Statuses: listStatuses,
			Consistency: route.Cached,
		},
		{
			Pattern: "GET /api/v1/services/{name}", Name: "getService", Summary: "List the instances of a service",
			Parameters: []route.Parameter{
				name, route.Since, route.Wait, route.Text("format", "json, text or prometheus."), tag,
				route.Boolean("all", "Include instances that get no traffic."),
			},
			Serve: m.getService, Needs: reads, Returns: instanceList{}, Headers: listHeaders, Statuses: listStatuses,
			Consistency: route.Cached,
		},
		{
			Pattern: "PUT " + instance, Name: "register", Summary: "Register an instance, or send its heartbeat",
			Parameters: []route.Parameter{
				name, id,
				route.Text("addr", "HOST:PORT."),
				route.Duration("ttl", "Default 10 s."),
				route.Integer("weight", "Default 100."),
				route.List("tag", "Tags."),
				route.List("tags", "The same as tag, under the name that responses use."),
				route.List("meta", "KEY=VALUE."),
				route.Text("note", "Status text."),
				route.Text("owner", "Describes the client."),
				route.Boolean("failed", "The instance should get no traffic."),
				route.Failure("failing", "Why the instance should get no traffic. Unless it is empty, it implies failed."),
			},
			RequestHeaders: []route.Parameter{siblings.ProcessHeader},
			Serve:          m.put, Urgent: true, Needs: writes, Returns: Result{},
			Headers:  []route.Parameter{siblings.GroupHeader},
			Statuses: map[int]string{409: foreign},
		},
		{
			Pattern: "DELETE " + instance, Name: "deregister", Summary: "Remove an instance",
			Parameters:     []route.Parameter{name, id},
			RequestHeaders: []route.Parameter{siblings.ProcessHeader},
			Serve:          m.deregister, Urgent: true, Needs: writes,
			Statuses: map[int]string{409: foreign},
		},
		{
			Pattern: "PUT " + instance + "/drain", Name: "drain", Summary: "Take an instance out of traffic",
			Parameters: []route.Parameter{name, id, route.Text("reason", "For operators.")},
			Serve:      m.drain, Urgent: true, Needs: writes, Returns: Result{},
			Statuses: map[int]string{404: "There is no such instance.", 409: foreign},
		},
		{
			Pattern: "DELETE " + instance + "/drain", Name: "undrain", Summary: "Return a drained instance to traffic",
			Parameters: []route.Parameter{name, id},
			Serve:      m.drain, Needs: writes,
			Statuses: map[int]string{409: foreign},
		},
	}), m.consulRoutes()...)
}

// staleHeader marks a list that may be outdated.
const staleHeader = "Kvorum-Stale"

// Subject returns the keys of a service, or those of all services if name is empty.
func Subject(name string) permission.Subject {
	if name == "" {
		return permission.PrefixSubject(Prefix)
	}
	return permission.RangeSubject(Range(name)).Named("--service", name)
}

func needs(access string) func(*route.Request) []permission.Grant {
	return func(r *route.Request) []permission.Grant {
		return []permission.Grant{{Permission: access, Subject: Subject(r.PathValue("name"))}}
	}
}

func (m *Module) put(r *route.Request) (_ any, err error) {
	failing, err := r.Failure("failing", "failed")
	if err != nil {
		return nil, err
	}
	reg := &Registration{
		Service: r.PathValue("name"), ID: r.PathValue("id"), Addr: r.Params.Get("addr"),
		Tags: slices.Concat(r.Params["tag"], r.Params["tags"]),
		Note: r.Params.Get("note"), Owner: r.Params.Get("owner"), Failing: failing,
	}
	weight, err := r.Int("weight", DefaultWeight, 1, math.MaxUint16)
	if err != nil {
		return nil, err
	}
	reg.Weight = int(weight)
	if reg.TTL, err = r.Duration("ttl", DefaultTTL, TTLMin, TTLMax); err != nil {
		return nil, err
	}
	if reg.Meta, err = ParsePairs("meta", r.Params["meta"]); err != nil {
		return nil, err
	}
	if r.Params.Has("addr") && reg.Addr == "" { // probably an unset variable in the client's script
		return nil, kvstore.Invalid("addr", "is empty; omit it for an instance without an address")
	}
	return m.registrants.heartbeat(r, reg, func(combined *Registration) (any, error) {
		return m.write(r, func(ctx context.Context) (Result, error) {
			if m.renewUnchanged(ctx, r, combined) {
				return Result{Status: Passing}, nil
			}
			return Heartbeat(ctx, r.Store, combined)
		})
	})
}

func (m *Module) drain(r *route.Request) (any, error) {
	d := Drain{
		Service: r.PathValue("name"), ID: r.PathValue("id"), Reason: r.Params.Get("reason"),
		Undo: r.Method == http.MethodDelete,
	}
	return m.write(r, func(ctx context.Context) (Result, error) {
		if special := m.Drains[d.Service]; special != nil {
			return special(ctx, r.Store, d)
		}
		return d.Apply(ctx, r.Store)
	})
}

func (m *Module) deregister(r *route.Request) (result any, _ error) {
	reg := &Registration{Service: r.PathValue("name"), ID: r.PathValue("id")}
	err := m.registrants.withdraw(r, reg, func() (err error) {
		result, err = m.write(r, func(ctx context.Context) (Result, error) { return Deregister(ctx, r.Store, reg) })
		return err
	})
	return result, err
}

// write runs a change, and waits until the catalog shows it, so that the client's next request sees it.
func (m *Module) write(r *route.Request, do func(context.Context) (Result, error)) (any, error) {
	m.use()
	ctx, cancel := context.WithTimeout(r.Context(), requestTimeout)
	defer cancel()
	result, err := do(ctx)
	if err != nil {
		return nil, err
	}
	if result.Revision != 0 && m.loaded.Load() {
		m.catalog.awaitRevision(ctx, result.Revision)
	}
	if result.Status == "" {
		return nil, nil
	}
	return result, nil
}

// query is a request for a listing.
type query struct {
	name       string        // service name; empty for all services
	since      int64         // if not 0, wait for a change after this revision
	wait       time.Duration // how long to wait for a change
	consistent bool          // fail rather than omit a change that was made before the request
}

// listing is the services that a caller has asked for and may read.
type listing struct {
	services []*Service
	revision int64
	catalog  *Catalog // the source of services
	Freshness
}

func listingOf(c *Catalog, name string) listing {
	if name == "" {
		all, revision := c.Services()
		return listing{services: all, revision: revision, catalog: c}
	}
	s := c.Service(name)
	return listing{services: []*Service{s}, revision: s.Revision, catalog: c}
}

// list returns the listing for a query.
func (m *Module) list(r *route.Request, q query) (l listing, err error) {
	loaded := m.awaitLoad(r.Context())
	if loaded && (q.since != 0 || q.consistent) {
		if err := m.await(r, q); err != nil {
			return l, err
		}
		loaded, q.since = m.loaded.Load(), 0
	}
	if !loaded {
		return m.listFromStore(r, q)
	}
	freshness := m.Freshness()
	l = listingOf(&m.catalog, q.name)
	l.Freshness = freshness
	l.services, err = m.readable(r, q.name, l.services)
	return l, err
}

// listFromStore is list without the module's catalog.
func (m *Module) listFromStore(r *route.Request, q query) (listing, error) {
	key, end := Range(q.name)
	catalog, revision, err := m.polls.Do(r.Context(), r.Store, longpoll.Poll{Key: key, End: end, Since: q.since, Wait: q.wait})
	if err != nil {
		return listing{}, err
	}
	l := listingOf(catalog, q.name)
	l.revision = revision
	return l, nil
}

// encodedListing is a response, and the listing that it shows.
type encodedListing struct {
	listing
	response route.Response
}

// respond returns the encoded response for a listing. It caches the response, because one change wakes all watchers of
// a service. variant must contain everything besides l that format depends on. format returns a result as for
// route.Route.Serve.
func (m *Module) respond(ctx context.Context, l listing, format func() any, variant ...any) (route.Response, error) {
	key := fmt.Appendf(nil, "%#v", variant)
	for _, s := range l.services { // key by the visible services, so that callers with different permissions get separate entries
		key = append(append(key, ' '), s.Name...)
	}
	showsListing := func(e encodedListing) bool {
		return e.revision == l.revision && e.Freshness == l.Freshness && slices.Equal(e.services, l.services)
	}
	e, _, err := m.responses.Get(ctx, string(key), showsListing, func() (encodedListing, int, error) {
		response := route.ResponseOf(format())
		return encodedListing{l, response}, len(response.Body), nil
	})
	return e.response, err
}

// await waits until the module's catalog can answer a query. A caller without permission does not get to wait.
func (m *Module) await(r *route.Request, q query) error {
	if err := m.mayRead(r, q.name); err != nil && (q.name != "" || !kvstore.Is(err, rpctypes.ErrPermissionDenied)) {
		return err
	}
	if q.since != 0 {
		ctx, cancel := context.WithTimeout(r.Context(), q.wait)
		defer cancel()
		m.catalog.awaitChange(ctx, q.name, q.since)
	}
	if q.consistent {
		return m.awaitCurrent(r.Context())
	}
	return nil
}

// readable returns an error if the caller may not read the named service. Of a list of all services, it returns
// those that the caller may read.
func (m *Module) readable(r *route.Request, name string, all []*Service) (some []*Service, err error) {
	if err = m.mayRead(r, name); name != "" || !kvstore.Is(err, rpctypes.ErrPermissionDenied) {
		return all, err
	}
	for _, s := range all {
		if err := m.mayRead(r, s.Name); err == nil {
			some = append(some, s)
		} else if !kvstore.Is(err, rpctypes.ErrPermissionDenied) {
			return nil, err
		}
	}
	return some, nil
}

// poll is list with the parameters and response headers of /api/v1.
func (m *Module) poll(r *route.Request, name string, formats ...string) (l listing, err error) {
	if format := r.Params.Get("format"); format != "" && !slices.Contains(formats, format) {
		return l, kvstore.Invalid("format", "must be one of: %s", strings.Join(formats, ", "))
	}
	since, wait, err := r.LongPoll()
	if err != nil {
		return l, err
	}
	if l, err = m.list(r, query{name: name, since: since, wait: wait}); err != nil {
		return l, err
	}
	r.Writer.Header().Set(route.RevisionHeader, strconv.FormatInt(l.revision, 10))
	if l.Stale {
		r.Writer.Header().Set(staleHeader, strconv.FormatInt(l.Age, 10))
	}
	return l, nil
}

// Summary is a service in the list of all services.
type Summary struct {
	Name      string         `json:"name"`
	Instances map[Status]int `json:"instances" doc:"The number of instances by status."`
	Down      bool           `json:"down"`
	Tags      []string       `json:"tags" doc:"The tags of all instances, sorted."`
}

// summaryList is the response with all services.
type summaryList struct {
	Revision int64 `json:"revision"`
	Freshness
	Services []Summary `json:"services"`
}

// instanceList is the response with one service.
type instanceList struct {
	Name     string `json:"name"`
	Revision int64  `json:"revision"`
	Freshness
	Instances []Instance `json:"instances"`
}

// Summarize returns the summaries of services.
func Summarize(all []*Service) []Summary {
	summaries := []Summary{}
	for _, s := range all {
		summaries = append(summaries, Summary{Name: s.Name, Instances: s.Count(), Down: s.Down(), Tags: tagsOf(s)})
	}
	return summaries
}

func tagsOf(s *Service) []string {
	set := map[string]bool{}
	for _, in := range s.Instances {
		for _, tag := range in.Tags {
			set[tag] = true
		}
	}
	return append([]string{}, slices.Sorted(maps.Keys(set))...)
}

func (m *Module) getServices(r *route.Request) (any, error) {
	l, err := m.poll(r, "", "json", "prometheus")
	if err != nil {
		return nil, err
	}
	format, tags := r.Params.Get("format"), r.Params["tag"]
	return m.respond(r.Context(), l, func() any { return formatServices(l, format, tags) }, r.Pattern, format, tags)
}

func formatServices(l listing, format string, tags []string) any {
	if format == "prometheus" {
		return prometheusTargets(l.services, tags)
	}
	untagged := func(s *Service) bool { return len(Tagged(s.Instances, tags...)) == 0 }
	return summaryList{l.revision, l.Freshness, Summarize(slices.DeleteFunc(slices.Clone(l.services), untagged))}
}

func (m *Module) getService(r *route.Request) (any, error) {
	name := r.PathValue("name")
	if err := CheckName("name", name); err != nil {
		return nil, err
	}
	all, err := r.Bool("all")
	if err != nil {
		return nil, err
	}
	l, err := m.poll(r, name, "json", "text", "prometheus")
	if err != nil {
		return nil, err
	}
	format, tags := r.Params.Get("format"), r.Params["tag"]
	// A check of heartbeats cannot be cached, so it is too expensive for long polls, which all wake at once.
	isJSON, service := format == "" || format == "json", l.services[0]
	if all && isJSON && r.Params.Get("since") == "" && slices.ContainsFunc(service.Instances, isDrained) {
		return instanceList{name, l.revision, l.Freshness, Tagged(l.catalog.CheckDrained(r.Context(), r.Store, service), tags...)}, nil
	}
	build := func() any { return formatService(l, format, tags, all) }
	return m.respond(r.Context(), l, build, r.Pattern, format, tags, all)
}

func formatService(l listing, format string, tags []string, all bool) any {
	instances := l.services[0].Routed
	if all {
		instances = l.services[0].Instances
	}
	instances = Tagged(instances, tags...)
	switch format {
	case "prometheus":
		return prometheusTargets(l.services, tags)
	case "text":
		var text []byte
		for _, in := range instances {
			if in.Addr != "" {
				text = fmt.Appendln(text, in.Addr)
			}
		}
		return route.Response{Body: text, ContentType: "text/plain; charset=utf-8"}
	}
	return instanceList{l.services[0].Name, l.revision, l.Freshness, instances}
}

type targetGroup struct {
	Targets []string          `json:"targets"`
	Labels  map[string]string `json:"labels"`
}

// prometheusTargets returns the format of Prometheus's http_sd. It includes instances that get no traffic, because
// those are the ones that monitoring should not lose sight of.
func prometheusTargets(all []*Service, tags []string) []targetGroup {
	groups := []targetGroup{}
	for _, s := range all {
		for _, in := range Tagged(s.Instances, tags...) {
			if in.Addr == "" {
				continue
			}
			labels := map[string]string{
				"__meta_kvorum_service": s.Name, "__meta_kvorum_id": in.ID, "__meta_kvorum_status": string(in.Status),
				"__meta_kvorum_tags": "," + strings.Join(in.Tags, ",") + ",",
			}
			for _, key := range slices.Sorted(maps.Keys(in.Meta)) { // of keys with the same label, the last one wins
				labels["__meta_kvorum_meta_"+strings.Map(labelRune, key)] = in.Meta[key]
			}
			groups = append(groups, targetGroup{Targets: []string{in.Addr}, Labels: labels})
		}
	}
	return groups
}

// labelRune replaces what the name of a Prometheus label must not contain.
func labelRune(r rune) rune {
	if ('a' <= r && r <= 'z') || ('A' <= r && r <= 'Z') || ('0' <= r && r <= '9') {
		return r
	}
	return '_'
}
