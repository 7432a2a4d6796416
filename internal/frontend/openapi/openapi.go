// Package openapi describes the routes below /api/v1 in OpenAPI 3.0. It derives everything from their rows and from
// their Go types, so the description cannot omit a route, a parameter or a field. docs/openapi.yaml is a copy.
package openapi

import (
	"bytes"
	"cmp"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"

	"go.yaml.in/yaml/v3"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/route"
)

// Path is where the description is served.
const Path = kvstore.Prefix + "openapi.yaml"

const contentType = "application/yaml"

// WithDescription returns routes, and one more that serves their description without a login.
func WithDescription(routes []route.Route) []route.Route {
	var all []route.Route
	text := sync.OnceValue(func() []byte { return describe(all) })
	all = append(slices.Clone(routes), route.Route{
		Pattern: "GET " + Path, Name: "getDescription", Summary: "Read this description", Tag: "cluster",
		Serve: func(*route.Request) (any, error) {
			return route.Response{Body: text(), ContentType: contentType}, nil
		},
		Diagnostic: true, Returns: description{}, Permission: route.NoLogin,
	})
	return all
}

// description is the root of the document.
type description struct {
	OpenAPI    string `yaml:"openapi"`
	Info       object
	Servers    []object
	Security   []object `yaml:",flow"`
	Paths      map[string]map[string]operation
	Components object
}

type operation struct {
	ID          string   `yaml:"operationId"`
	Tags        []string `yaml:",flow"`
	Summary     string
	Permission  []string          `yaml:"x-permission,flow"`
	Consistency route.Consistency `yaml:"x-consistency"`
	Parameters  []parameter       `yaml:",omitempty"`
	RequestBody object            `yaml:"requestBody,omitempty"`
	Responses   map[string]any
}

// parameter is a parameter of a request, or a header of a response, which has neither Name nor In.
type parameter struct {
	Name        string `yaml:",omitempty"`
	In          string `yaml:",omitempty"`
	Required    bool   `yaml:",omitempty"`
	Schema      *schema
	Description string
}

type response struct {
	Description string
	Headers     map[string]parameter `yaml:",omitempty"`
	Content     object               `yaml:",omitempty"`
}

type object = map[string]any

const (
	heading = "# Generated from the server's routes by: go test -tags process ./test/docs -run TestOpenAPI -update\n"

	introduction = "Members and proxies serve all paths. A request without a body of its own also accepts its " +
		"parameters as a form or a JSON object in the body. Unknown parameters are rejected."
)

// describe returns the description of those routes that are below kvstore.Prefix.
func describe(routes []route.Route) []byte {
	types := newSchemas()
	types.addRequests(routes)
	d := description{
		OpenAPI:  "3.0.3",
		Info:     object{"title": "kvorum HTTP API", "version": "1", "description": introduction},
		Servers:  []object{{"url": "http://127.0.0.1:2379" + strings.TrimSuffix(kvstore.Prefix, "/")}},
		Security: []object{{}, {"token": []string{}}, {"password": []string{}}},
		Paths:    map[string]map[string]operation{},
		Components: object{
			"securitySchemes": object{
				"token":    object{"type": "apiKey", "in": "header", "name": "Authorization"},
				"password": object{"type": "http", "scheme": "basic"},
			},
			"responses": object{
				"Error": response{
					Description: "A bad parameter (400), no login (401), no permission (403), or an outage (503, 504).",
					Content:     contentOf(types, kvstore.ErrorBody{}),
				},
				"TooLarge": response{Description: "The body is too large.", Content: contentOf(types, kvstore.ErrorBody{})},
			},
			"schemas": types.named,
		},
	}
	for _, r := range routes {
		rest, ok := strings.CutPrefix(r.Path(), kvstore.Prefix)
		if !ok {
			continue
		}
		path := "/" + rest
		if d.Paths[path] == nil {
			d.Paths[path] = map[string]operation{}
		}
		d.Paths[path][strings.ToLower(r.Method())] = operationOf(types, &r)
	}
	return encode(d)
}

func operationOf(types *schemas, r *route.Route) operation {
	o := operation{
		ID: r.Name, Tags: []string{r.Tag}, Summary: r.Summary,
		Permission: permissionsOf(r), Consistency: consistencyOf(r),
		Responses: map[string]any{"default": object{"$ref": "#/components/responses/Error"}},
	}
	for _, p := range r.Parameters {
		described := parameter{
			Name: p.Name, In: "query", Required: p.IsRequired, Schema: parameterSchemas[p.Kind], Description: p.Description,
		}
		if r.InPath(p) {
			described.In, described.Required = "path", true
		}
		o.Parameters = append(o.Parameters, described)
	}
	for _, p := range r.RequestHeaders {
		o.Parameters = append(o.Parameters, parameter{
			Name: p.Name, In: "header", Schema: parameterSchemas[p.Kind], Description: p.Description,
		})
	}
	if r.Body != nil && r.Body.Type != nil {
		o.RequestBody = object{"content": contentOf(types, r.Body.Type)}
	}
	if readsWholeBody(r) {
		o.Responses[strconv.Itoa(http.StatusRequestEntityTooLarge)] = object{"$ref": "#/components/responses/TooLarge"}
	}
	statuses := map[int]string{http.StatusOK: ""}
	if r.Returns == nil {
		statuses = map[int]string{http.StatusNoContent: ""}
	}
	maps.Copy(statuses, r.Statuses)
	for status, meaning := range statuses {
		o.Responses[strconv.Itoa(status)] = responseOf(types, r, status, cmp.Or(meaning, "Success."))
	}
	return o
}

// readsWholeBody reports whether clients send a route a body that it rejects with status 413 if that is too large: either
// parameters or any bytes.
func readsWholeBody(r *route.Route) bool {
	if r.Body == nil {
		return (r.Method() == http.MethodPut || r.Method() == http.MethodPost) && len(r.QueryParameters()) > 0
	}
	_, isRaw := r.Body.Type.([]byte)
	return isRaw
}

func responseOf(types *schemas, r *route.Route, status int, meaning string) response {
	described := response{Description: meaning, Headers: map[string]parameter{}}
	switch {
	case status == http.StatusNoContent, status == http.StatusNotModified:
	case status < http.StatusBadRequest:
		described.Content = contentOf(types, r.Returns)
		for _, h := range r.Headers {
			described.Headers[h.Name] = parameter{Schema: parameterSchemas[h.Kind], Description: h.Description}
		}
	case r.Details != nil:
		combined := types.of(reflect.TypeOf(r.Details), reflect.TypeFor[kvstore.ErrorBody]())
		described.Content = object{"application/json": object{"schema": combined}}
	default:
		described.Content = contentOf(types, kvstore.ErrorBody{})
	}
	return described
}

// contentOf describes a body that has the type of a value.
func contentOf(types *schemas, value any) object {
	switch value.(type) {
	case []byte:
		return object{"application/octet-stream": object{"schema": &schema{Type: "string", Format: "binary"}}}
	case description:
		return object{contentType: object{"schema": &schema{Type: "string"}}}
	}
	return object{"application/json": object{"schema": types.of(reflect.TypeOf(value))}}
}

var parameterSchemas = map[route.Kind]*schema{
	route.TextKind:     {Type: "string"},
	route.ListKind:     {Type: "array", Items: &schema{Type: "string"}},
	route.IntegerKind:  {Type: "integer", Format: "int64"},
	route.BooleanKind:  {Type: "boolean"},
	route.DurationKind: {Ref: schemaPath + durationName},
	route.TimeKind:     {Type: "string", Format: "date-time"},
}

func encode(d description) []byte {
	var root yaml.Node
	text := bytes.NewBufferString(heading)
	encoder := yaml.NewEncoder(text)
	encoder.SetIndent(2)
	err := root.Encode(d)
	if err == nil {
		inlineLeaves(&root)
		err = cmp.Or(encoder.Encode(&root), encoder.Close())
	}
	if err != nil {
		panic("openapi: the description always encodes: " + err.Error())
	}
	return text.Bytes()
}

// inlineLeaves puts each parameter, header, property and content on one line.
func inlineLeaves(n *yaml.Node) {
	for i, child := range n.Content {
		name := ""
		if n.Kind == yaml.MappingNode && i%2 == 1 {
			name = n.Content[i-1].Value
		}
		switch name {
		case "content", "default":
			child.Style = yaml.FlowStyle
		case "parameters", "headers", "properties":
			for _, leaf := range child.Content {
				if leaf.Kind == yaml.MappingNode {
					leaf.Style = yaml.FlowStyle
				}
			}
		default:
			inlineLeaves(child)
		}
	}
}
