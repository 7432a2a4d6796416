package openapi

import (
	"cmp"
	"encoding/json"
	"path"
	"reflect"
	"strings"
	"time"

	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/monitoring/health"
)

// schema describes a JSON value. The zero schema allows any value.
type schema struct {
	Ref         string             `yaml:"$ref,omitempty"`
	AllOf       []*schema          `yaml:"allOf,omitempty"`
	Type        string             `yaml:",omitempty"`
	Format      string             `yaml:",omitempty"`
	Nullable    bool               `yaml:",omitempty"`
	Enum        []string           `yaml:",omitempty"`
	Items       *schema            `yaml:",omitempty"`
	Values      *schema            `yaml:"additionalProperties,omitempty"`
	Description string             `yaml:",omitempty"`
	Required    []string           `yaml:",omitempty,flow"`
	Properties  map[string]*schema `yaml:",omitempty"`
}

const (
	schemaPath   = "#/components/schemas/"
	durationName = "Duration"
)

// customSchemas describes the types that encode themselves.
var customSchemas = map[reflect.Type]schema{
	reflect.TypeFor[json.RawMessage](): {},
	reflect.TypeFor[time.Time]():       {Type: "string", Format: "date-time"},
	reflect.TypeFor[health.Time]():     {Type: "string", Format: "date-time", Nullable: true},
	reflect.TypeFor[health.ID]():       {Type: "string", Nullable: true},
	reflect.TypeFor[health.Number]():   {Type: "number", Nullable: true},
}

// schemas describes Go types as encoding/json encodes them. Besides "json", it reads these tags of fields:
//
//	doc       the description
//	enum      all values, separated by commas
//	nullable  "true" for a list that may be null
//	required  "true" for a field that a request must have; in responses, all fields that are never omitted are required
type schemas struct {
	named map[string]*schema
	types map[string]reflect.Type // by the name of their schema

	inRequest bool // the types that are being added belong to the body of a request
}

func newSchemas() *schemas {
	duration := &schema{Type: "string", Description: "A number of seconds, or a duration such as 1m30s."}
	return &schemas{named: map[string]*schema{durationName: duration}, types: map[string]reflect.Type{}}
}

// addRequests adds the types of request bodies. It comes first, because responses may contain the same types.
func (ss *schemas) addRequests(routes []route.Route) {
	ss.inRequest = true
	for _, r := range routes {
		if r.Body != nil && r.Body.Type != nil {
			ss.of(reflect.TypeOf(r.Body.Type))
		}
	}
	ss.inRequest = false
}

// of returns a new schema for a type. That of a struct is a reference, and also has the fields of the structs in more.
func (ss *schemas) of(t reflect.Type, more ...reflect.Type) *schema {
	if t.Kind() == reflect.Pointer {
		return ss.of(t.Elem())
	}
	if custom, ok := customSchemas[t]; ok {
		return &custom
	}
	if t.Implements(reflect.TypeFor[json.Marshaler]()) {
		panic("openapi: " + t.String() + " needs an entry in customSchemas")
	}
	switch t.Kind() {
	case reflect.Bool:
		return &schema{Type: "boolean"}
	case reflect.String:
		return &schema{Type: "string"}
	case reflect.Float32, reflect.Float64:
		return &schema{Type: "number"}
	case reflect.Int, reflect.Int32, reflect.Int64, reflect.Uint, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		return &schema{Type: "integer", Format: "int64"}
	case reflect.Interface:
		return &schema{}
	case reflect.Map:
		return &schema{Type: "object", Values: ss.of(t.Elem())}
	case reflect.Slice:
		if t.Elem().Kind() == reflect.Uint8 {
			return &schema{Type: "string", Format: "byte"}
		}
		return &schema{Type: "array", Items: ss.of(t.Elem())}
	case reflect.Struct:
		return ss.reference(t, more)
	}
	panic("openapi: cannot describe " + t.String())
}

func (ss *schemas) reference(t reflect.Type, more []reflect.Type) *schema {
	name := nameOf(t)
	switch ss.types[name] {
	case t:
	case nil:
		s := &schema{Type: "object", Properties: map[string]*schema{}}
		ss.named[name], ss.types[name] = s, t // first, because a field may have the same type
		for _, part := range append(more, t) {
			ss.addFields(s, part)
		}
	default:
		panic("openapi: two types have the name " + name)
	}
	return &schema{Ref: schemaPath + name}
}

// schemaPrefixes lists the packages whose schemas do not begin with the name of the package. Generated clients contain the names of
// schemas, so a type that moves to another package needs an entry here.
var schemaPrefixes = map[string]string{"apiclient": "", "kvstore": "", "publisher": "Release"}

// nameOf returns the name of a struct's schema: that of its package, or the entry in schemaPrefixes, followed by its own.
func nameOf(t reflect.Type) string {
	capitalized := func(word string) string { return strings.ToUpper(word[:1]) + word[1:] }
	name, _, _ := strings.Cut(t.Name(), "[")
	if name == "" {
		panic("openapi: a struct needs a name: " + t.String())
	}
	name = capitalized(name)
	pkg := path.Base(t.PkgPath())
	prefix, listed := schemaPrefixes[pkg]
	if !listed {
		prefix = capitalized(pkg)
	}
	if prefix == name {
		return name
	}
	return prefix + name
}

func (ss *schemas) addFields(s *schema, t reflect.Type) {
	for f := range t.Fields() {
		name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		switch {
		case f.Anonymous && name == "":
			ss.addFields(s, f.Type)
		case f.IsExported() && name != "-":
			name = cmp.Or(name, f.Name)
			s.Properties[name] = ss.ofField(f, options)
			alwaysSent := !ss.inRequest && !strings.Contains(options, "omit")
			if alwaysSent || f.Tag.Get("required") == "true" {
				s.Required = append(s.Required, name)
			}
		}
	}
}

// ofField returns the schema of a field, whose tag "json" has options after the name.
func (ss *schemas) ofField(f reflect.StructField, options string) *schema {
	s := ss.of(f.Type)
	if strings.Contains(options, "string") {
		s.Type = "string"
	}
	description := f.Tag.Get("doc")
	nullable := (f.Type.Kind() == reflect.Pointer && !strings.Contains(options, "omit")) || f.Tag.Get("nullable") == "true"
	if s.Ref != "" && (nullable || description != "") {
		s = &schema{AllOf: []*schema{s}} // the siblings of a reference would be ignored
	}
	s.Description, s.Nullable = description, s.Nullable || nullable
	if values := f.Tag.Get("enum"); values != "" {
		s.Enum = strings.Split(values, ",")
	}
	return s
}
