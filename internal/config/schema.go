package config

import (
	"encoding/json"
	"slices"
	"strings"
)

// property is a part of a JSON schema.
type property struct {
	Schema      string               `json:"$schema,omitempty"`
	Title       string               `json:"title,omitempty"`
	Description string               `json:"description,omitempty"`
	Type        []string             `json:"type,omitempty"`
	Enum        []any                `json:"enum,omitempty"`
	Items       *property            `json:"items,omitempty"`
	Default     any                  `json:"default,omitempty"`
	Deprecated  bool                 `json:"deprecated,omitempty"`
	Properties  map[string]*property `json:"properties,omitempty"`
	Additional  *bool                `json:"additionalProperties,omitempty"`
}

// Schema returns the JSON schema of the configuration file, with which editors complete and check
// it.
func Schema() ([]byte, error) {
	closed := new(bool)
	top := &property{
		Schema: "https://json-schema.org/draft/2020-12/schema", Title: "Configuration file of kvorum server",
		Type: []string{"object"}, Properties: make(map[string]*property), Additional: closed,
	}
	for _, row := range rows(settings(new(Server))) {
		p := row.property()
		top.Properties[row.name] = p
		for _, key := range row.keys {
			name, key, _ := strings.Cut(key, ".")
			block := top.Properties[name]
			if block == nil {
				block = &property{Type: []string{"object", "null"}, Properties: make(map[string]*property), Additional: closed}
				top.Properties[name] = block
			}
			block.Properties[key] = p
		}
	}
	for name, old := range legacies {
		why := old.why
		switch {
		case old.flag != "":
			why = "replaced by " + old.flag
		case old.gate != "":
			why = "replaced by feature-gates"
		}
		top.Properties[name] = &property{Description: "Removed: " + why + ".", Deprecated: true}
	}
	text, err := json.MarshalIndent(top, "", "  ")
	return append(text, '\n'), err
}

// property describes a setting. An empty value means the default, as in sample files that list every
// setting.
func (row setting) property() *property {
	p := &property{Description: row.description(), Type: append(slices.Clone(row.value.types), "null")}
	switch {
	case row.value.words != nil:
		p.Enum, p.Type = []any{nil, ""}, nil
		for _, word := range row.value.words {
			if word != "" {
				p.Enum = append(p.Enum, word)
			}
		}
	case row.value.types == nil:
		p.Type = []string{"string", "number", "null"} // such as the name 1
	case slices.Contains(p.Type, "array"):
		p.Items = &property{Type: []string{"string", "number", "null"}}
	}
	if row.def != "" && row.shown == "" {
		p.Default = row.def
		if json.Valid([]byte(row.def)) && !slices.Contains(p.Type, "string") && p.Enum == nil {
			p.Default = json.RawMessage(row.def)
		}
	}
	return p
}
