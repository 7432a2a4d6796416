package openapi

import (
	"cmp"
	"net/http"
	"net/url"

	"github.com/kvorum/kvorum/internal/connect/coord"
)

// permissionsOf returns what the caller of a route needs. It asks the function that also names the grants in a response with
// status 403, for a request without conditions whose parameters are placeholders.
func permissionsOf(r *coord.Route) (all []string) {
	if r.Needs == nil {
		return []string{cmp.Or(r.Permission, coord.AnyUser)}
	}
	example := &coord.Request{
		Request: &http.Request{Header: http.Header{}},
		Params:  url.Values{"key": {"KEY"}, "prefix": {"/FOLDER/"}, "fence": {"NAME:1"}},
	}
	example.SetPathValue("name", "NAME")
	for _, g := range r.Needs(example) {
		all = append(all, g.Permission+" "+g.Subject.Arguments(""))
	}
	return all
}

func consistencyOf(r *coord.Route) coord.Consistency {
	switch {
	case r.Consistency != "":
		return r.Consistency
	case r.Diagnostic:
		return coord.Diagnostic
	case r.OnlyReads():
		return coord.Linearizable // the default of the store's reads
	}
	return coord.Write
}
