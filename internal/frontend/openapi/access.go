package openapi

import (
	"cmp"
	"net/http"
	"net/url"

	"github.com/kvorum/kvorum/internal/feature/route"
)

// permissionsOf returns what the caller of a route needs. It asks the function that also names the grants in a response with
// status 403, for a request without conditions whose parameters are placeholders.
func permissionsOf(r *route.Route) (all []string) {
	if r.Needs == nil {
		return []string{cmp.Or(r.Permission, route.AnyUser)}
	}
	example := &route.Request{
		Request: &http.Request{Header: http.Header{}},
		Params:  url.Values{"key": {"KEY"}, "prefix": {"/FOLDER/"}, "fence": {"NAME:1"}},
	}
	example.SetPathValue("name", "NAME")
	for _, g := range r.Needs(example) {
		all = append(all, g.Permission+" "+g.Subject.Arguments(""))
	}
	return all
}

func consistencyOf(r *route.Route) route.Consistency {
	switch {
	case r.Consistency != "":
		return r.Consistency
	case r.Diagnostic:
		return route.Diagnostic
	case r.OnlyReads():
		return route.Linearizable // the default of the store's reads
	}
	return route.Write
}
