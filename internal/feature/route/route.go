package route

import (
	"net/http"
	"slices"
	"strings"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/connect/permission"
)

// Route is everything about one kind of request: how the router parses, admits and serves it, and how the OpenAPI
// description presents it.
type Route struct {
	Pattern string // an http.ServeMux pattern with a method: "PUT /api/v1/services/{name}/{id}"

	// Serve returns a Response, nil for status 204, or any other value for status 200 with that value as JSON.
	// Errors are a *kvstore.Error, or have a gRPC status.
	Serve func(*Request) (any, error)

	// Parameters are the wildcards of the pattern, and those that the query may contain. All others are rejected.
	Parameters []Parameter

	// Body describes a body that Serve reads. If it is nil, the body may contain further parameters.
	Body *Body

	// Unparsed routes receive every request as it is, without Request.Params.
	Unparsed bool

	Reads      bool // the request changes nothing, although its method is not GET
	Urgent     bool // the request keeps a lease alive or finishes work, so it uses the reserve; see router.Lanes
	Diagnostic bool // the response describes the server and not its data, so a stale read replica serves it

	// Needs returns the permissions that let a request succeed. A response with status 403 names them. It may be nil.
	Needs func(*Request) []permission.Grant

	// RequestHeaders are the optional headers that Serve reads. Conditions that it does not list are rejected.
	RequestHeaders []Parameter

	// The remaining fields are only for the OpenAPI description.

	Name, Summary string
	Tag           string         // groups related routes; see Tagged
	Returns       any            // a value of the response's type; []byte for any bytes; nil if the status is 204
	Headers       []Parameter    // headers of a successful response
	Statuses      map[int]string // the meaning of each status that is specific to the route
	Details       any            // a value of the type of kvstore.Error.Details, if its errors have any
	Permission    string         // what a caller needs, if Needs is nil; by default AnyUser
	Consistency   Consistency    // by default Linearizable, or Write if the route changes something
}

// Values of Route.Permission that are neither a role nor a grant.
const (
	NoLogin = "none"
	AnyUser = "any user"
)

// Consistency says how current the response of a route is. docs/reference/api.md explains the values.
type Consistency string

// The consistencies of routes.
const (
	Write        Consistency = "write"
	Linearizable Consistency = "linearizable"
	Local        Consistency = "local"      // read from the member's own state, and marked if that may be stale
	Cached       Consistency = "cached"     // read from a copy that a watch updates, and marked likewise
	Diagnostic   Consistency = "diagnostic" // describes the server, and is never marked
	NoData       Consistency = "none"       // reads no stored data
)

// Method returns the HTTP method of the route.
func (r *Route) Method() string {
	method, _, _ := strings.Cut(r.Pattern, " ")
	return method
}

// Path returns the pattern without its method.
func (r *Route) Path() string {
	_, path, _ := strings.Cut(r.Pattern, " ")
	return path
}

// OnlyReads reports whether requests of the route change nothing.
func (r *Route) OnlyReads() bool { return r.Reads || r.Method() == http.MethodGet }

// InPath reports whether a parameter is a wildcard of the pattern.
func (r *Route) InPath(p Parameter) bool { return strings.Contains(r.Pattern, "{"+p.Name+"}") }

// QueryParameters returns the parameters that are not wildcards of the pattern.
func (r *Route) QueryParameters() []Parameter {
	return slices.DeleteFunc(slices.Clone(r.Parameters), r.InPath)
}

// The headers of conditional requests (RFC 9110, section 13).
const (
	IfMatch     = "If-Match"
	IfNoneMatch = "If-None-Match"
)

// CheckConditions rejects a request with a condition that the route would ignore.
func (r *Route) CheckConditions(h http.Header) error {
	for _, name := range []string{IfMatch, IfNoneMatch} {
		honored := slices.ContainsFunc(r.RequestHeaders, func(p Parameter) bool { return p.Name == name })
		// Caches ask for a response unless it has one of their ETags. That holds for a response without an ETag.
		holds := name == IfNoneMatch && r.OnlyReads() && h.Get(name) != "*"
		if h[name] != nil && !honored && !holds {
			return kvstore.Invalid(name, "is not supported for this request, which was not executed")
		}
	}
	return nil
}

// Tagged returns routes with their Tag set.
func Tagged(tag string, routes []Route) []Route {
	for i := range routes {
		routes[i].Tag = tag
	}
	return routes
}

// Body describes the body of a request.
type Body struct {
	Type     any // a value of the type that Request.Decode fills; []byte if the route calls Request.ReadBody
	BytesMax int64

	// ElementsMax limits the elements of all arrays, which Decode counts first. The default is lists.ElementsMax.
	ElementsMax int

	// TooLarge, if not nil, is the error for a body beyond either limit. By default, that has status 413.
	TooLarge error

	Example string // valid JSON to show in the error for a malformed body; may be empty
	Lenient bool   // Decode ignores unknown fields
	Single  bool   // Decode rejects data after the first value, instead of ignoring it
}

// RawBody returns the Body of a route that accepts any bytes up to a size.
func RawBody(bytesMax int64) *Body { return &Body{Type: []byte{}, BytesMax: bytesMax} }

// Kind is the type of a Parameter.
type Kind int

// The kinds of parameters.
const (
	TextKind Kind = iota
	ListKind      // text that may be repeated
	IntegerKind
	BooleanKind
	DurationKind
	TimeKind
)

// Parameter is a parameter of a request, or a header of a response.
type Parameter struct {
	Name        string
	Kind        Kind
	Description string
	IsRequired  bool // only for the OpenAPI description; the route itself must check it

	isFailure bool // see Failure
}

// Text returns a parameter whose value is any bytes.
func Text(name, description string) Parameter { return newParameter(TextKind, name, description) }

// Failure returns a text parameter that reports a failure unless it is empty. The JSON value false counts as empty.
func Failure(name, description string) Parameter {
	return Parameter{Name: name, Kind: TextKind, Description: description, isFailure: true}
}

// List returns a parameter that may be repeated.
func List(name, description string) Parameter { return newParameter(ListKind, name, description) }

// Integer returns a parameter for Request.Int.
func Integer(name, description string) Parameter { return newParameter(IntegerKind, name, description) }

// Boolean returns a parameter for Request.Bool.
func Boolean(name, description string) Parameter { return newParameter(BooleanKind, name, description) }

// Duration returns a parameter for Request.Duration.
func Duration(name, description string) Parameter {
	return newParameter(DurationKind, name, description)
}

// Time returns a parameter for Request.Time.
func Time(name, description string) Parameter { return newParameter(TimeKind, name, description) }

func newParameter(kind Kind, name, description string) Parameter {
	return Parameter{Name: name, Kind: kind, Description: description}
}

// Required returns the parameter as one that must be given.
func (p Parameter) Required() Parameter {
	p.IsRequired = true
	return p
}

// The parameters of long polls, and the header of their responses.
var (
	Since        = Integer("since", "Revision of the previous response; wait for a change.")
	Wait         = Duration("wait", "Maximum time to wait.")
	PollRevision = Integer(RevisionHeader, "The value of since for the next request.")
)
