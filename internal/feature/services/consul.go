package services

import (
	"cmp"
	"context"
	"math"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/route"
)

// ConsulPrefix is the path below which the read routes of Consul are served.
const ConsulPrefix = "/v1/"

const (
	defaultDatacenter = "dc1"
	consulAgent       = "kvorum" // the name of the agent's node
)

// consulParameters returns the parameters of all routes. checkConsul rejects the values that would select other data.
// These have no effect: stale and cached permit what is the default, nodes have no coordinates for near,
// merge-central-config applies to sidecar proxies, and pretty adds only white space.
func consulParameters() (all []route.Parameter) {
	const single = "index wait token dc ns partition peer sameness-group filter " +
		"consistent max_stale stale cached near merge-central-config pretty"
	for name := range strings.FieldsSeq(single) {
		all = append(all, route.Text(name, ""))
	}
	return append(all, route.List("node-meta", ""))
}

// consulRoutes returns the routes that programs use to read services from Consul. All its other routes fail with
// status 501, because clients take 404 to mean that a key or a service does not exist.
func (m *Module) consulRoutes() (routes []route.Route) {
	tag, passing := route.List("tag", ""), route.Boolean("passing", "")
	add := func(path string, serve func(*route.Request) (any, error), parameters ...route.Parameter) {
		routes = append(routes, route.Route{
			Pattern: "GET " + ConsulPrefix + path, Parameters: append(consulParameters(), parameters...),
			Serve: func(r *route.Request) (any, error) {
				if err := m.checkConsul(r); err != nil {
					return nil, err
				}
				return serve(r)
			},
		})
	}
	add("agent/self", m.consulSelf)
	add("status/leader", m.consulLeader)
	add("status/peers", func(r *route.Request) (any, error) { return []string{r.Host}, nil })
	add("catalog/datacenters", func(*route.Request) (any, error) { return []string{m.datacenter()}, nil })
	add("catalog/nodes", m.consulList(consulNodes))
	add("catalog/services", m.consulList(consulServices))
	add("catalog/service/{name}", m.consulList(consulCatalog), tag)
	add("health/service/{name}", m.consulList(consulHealth), tag, passing)
	add("health/checks/{name}", m.consulList(consulChecks))
	add("health/state/{state}", m.consulList(consulChecks))
	for _, method := range []string{"GET", "PUT", "POST", "DELETE"} {
		routes = append(routes, route.Route{
			Pattern: method + " " + ConsulPrefix, Unparsed: true, Serve: consulOther,
		})
	}
	return routes
}

func consulOther(r *route.Request) (any, error) {
	remedy := "only the routes that list services are"
	switch path := strings.TrimPrefix(r.URL.Path, ConsulPrefix); {
	case strings.HasPrefix(path, "kv"), path == "txn":
		remedy = `use etcd's API for keys, or "kvorum sync" for templates`
	case strings.HasPrefix(path, "agent/service/"), strings.HasPrefix(path, "agent/check/"),
		path == "catalog/register", path == "catalog/deregister":
		remedy = `register instances with "kvorum register" or PUT /api/v1/services/NAME/ID`
	}
	return nil, kvstore.Errorf(http.StatusNotImplemented, "Consul's route %s %.100s is not supported; %s",
		r.Method, r.URL.EscapedPath(), remedy)
}

// consulScopes are the parameters that select data which does not exist here, with their only supported value.
var consulScopes = []struct{ parameter, header, only string }{
	{parameter: "ns", header: "X-Consul-Namespace", only: "default"},
	{parameter: "partition", header: "X-Consul-Partition", only: "default"},
	{parameter: "peer"}, {parameter: "sameness-group"}, {parameter: "filter"}, {parameter: "node-meta"},
}

// checkConsul rejects what cannot be honored. It removes empty parameters, which Consul treats as missing.
func (m *Module) checkConsul(r *route.Request) error {
	requested, configured := r.Params.Get("dc"), m.host.ConsulDatacenter
	if requested != "" && configured != "" && !strings.EqualFold(requested, configured) {
		return kvstore.Invalid("dc", "%.70q does not exist; omit it, or use %s", requested, configured)
	}
	for _, s := range consulScopes {
		for _, value := range slices.Concat(r.Params[s.parameter], r.Header.Values(s.header)) {
			switch {
			case value == "" || value == s.only:
			case s.only == "":
				return kvstore.Invalid(s.parameter, "is a parameter of Consul that is not supported")
			default:
				return kvstore.Invalid(s.parameter, "%.70q does not exist; omit it, or use %s", value, s.only)
			}
		}
	}
	for _, name := range []string{"index", "wait", "max_stale"} {
		if r.Params.Get(name) == "" {
			r.Params.Del(name)
		}
	}
	return nil
}

// datacenter returns the name that responses contain.
func (m *Module) datacenter() string { return cmp.Or(m.host.ConsulDatacenter, defaultDatacenter) }

func (m *Module) consulSelf(*route.Request) (any, error) {
	return map[string]any{"Config": map[string]string{"Datacenter": m.datacenter(), "NodeName": consulAgent}}, nil
}

// consulLeader returns an empty string unless the cluster has a leader. Health checks call it without a token, so it
// names the address that the client has used, and no member.
func (m *Module) consulLeader(r *route.Request) (any, error) {
	ctx, cancel := context.WithTimeout(r.Context(), lagMax)
	defer cancel()
	_, err := pb.NewAuthClient(r.Store.Conn).AuthStatus(ctx, &pb.AuthStatusRequest{})
	switch {
	case err == nil:
		return r.Host, nil
	case kvstore.Denied(err):
		return nil, err
	}
	return "", nil
}

// consulFilter selects instances.
type consulFilter struct {
	tags  []string
	state string // required state of the check; empty: any

	datacenter string // the datacenter to report for all instances
}

// consulList returns the handler of a Consul blocking query. format builds the response from the listed services.
func (m *Module) consulList(format func([]*Service, consulFilter) any) func(*route.Request) (any, error) {
	return func(r *route.Request) (any, error) {
		filter, err := m.consulFilterOf(r)
		if err != nil {
			return nil, err
		}
		l, err := m.consulPoll(r)
		if err != nil {
			return nil, err
		}
		return m.respond(r.Context(), l, func() any { return format(l.services, filter) }, r.Pattern, filter)
	}
}

func (m *Module) consulFilterOf(r *route.Request) (consulFilter, error) {
	f := consulFilter{tags: r.Params["tag"], datacenter: m.datacenter()}
	switch state := r.PathValue("state"); state {
	case "", "any":
	case consulPassing, "warning", consulCritical:
		f.state = state
	default:
		return f, kvstore.Invalid("state", "must be any, passing, warning or critical")
	}
	passing, err := r.Bool("passing")
	if passing {
		f.state = consulPassing
	}
	return f, err
}

// consulPoll is list with the parameters and response headers of Consul's blocking queries.
func (m *Module) consulPoll(r *route.Request) (l listing, err error) {
	q := query{name: strings.ToLower(r.PathValue("name")), consistent: r.Params.Has("consistent")}
	if q.name != "" && !IsLabel(q.name) {
		q.name = "_" // valid in Consul but not here: substitute a name that has no instances
	}
	if q.since, err = r.Int("index", 0, 0, math.MaxInt64); err != nil {
		return l, err
	}
	if q.wait, err = r.Duration("wait", 5*time.Minute, 0, 24*time.Hour); err != nil {
		return l, err
	}
	q.wait = min(q.wait, route.WaitMax)
	ageMax, err := r.Duration("max_stale", 0, 0, math.MaxInt64)
	if err != nil {
		return l, err
	}
	if l, err = m.list(r, q); err != nil {
		return l, err
	}
	if ageMax > 0 && time.Duration(l.Age)*time.Second > ageMax {
		return l, kvstore.Errorf(http.StatusServiceUnavailable,
			"the cluster does not respond, and the last known list is older than max_stale")
	}
	h := r.Writer.Header()
	h.Set("X-Consul-Index", strconv.FormatInt(max(l.revision, 1), 10))
	h.Set("X-Consul-KnownLeader", strconv.FormatBool(!l.Stale))
	h.Set("X-Consul-LastContact", strconv.FormatInt(l.Age*1000, 10))
	return l, nil
}
