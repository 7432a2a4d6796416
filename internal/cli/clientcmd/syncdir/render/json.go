package render

import (
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"text/template"
)

// A literal is a JSON number or null. It prints as it was typed, and otherwise behaves like a float64 or nil.
//
// A template treats an empty slice as false, so the text of zero and of null lies in the capacity of an empty one.
type literal []byte

func newLiteral(text string) literal {
	l := literal(text)[:len(text):len(text)]
	if v := l.value(); v == nil || v == 0.0 {
		return l[:0]
	}
	return l
}

func (l literal) text() string { return string(l[:cap(l)]) }

func (l literal) value() any {
	if l.text() == "null" {
		return nil
	}
	f, _ := strconv.ParseFloat(l.text(), 64) // infinite if it is out of range
	return f
}

// Format implements fmt.Formatter.
func (l literal) Format(s fmt.State, verb rune) {
	switch verb {
	case 'v', 's', 'q':
		fmt.Fprintf(s, fmt.FormatString(s, verb), l.text())
	case 'd':
		fmt.Fprintf(s, fmt.FormatString(s, 's'), l.text())
	default:
		fmt.Fprintf(s, fmt.FormatString(s, verb), l.value())
	}
}

func parseJSON(text string) (v any, err error) {
	if !json.Valid([]byte(text)) {
		return nil, json.Unmarshal([]byte(text), &v) // names the cause
	}
	d := json.NewDecoder(strings.NewReader(text))
	d.UseNumber()
	err = d.Decode(&v)
	return withLiterals(v), err
}

func parseJSONArray(text string) ([]any, error) {
	v, err := parseJSON(text)
	list, ok := v.([]any)
	if err == nil && !ok && strings.TrimSpace(text) != "null" {
		err = errors.New("the value is not a JSON array")
	}
	return list, err
}

func withLiterals(v any) any {
	switch v := v.(type) {
	case nil:
		return newLiteral("null")
	case json.Number:
		return newLiteral(string(v))
	case []any:
		for i, item := range v {
			v[i] = withLiterals(item)
		}
	case map[string]any:
		for name, item := range v {
			v[name] = withLiterals(item)
		}
	}
	return v
}

// comparison returns a built-in comparison that also accepts literals, and compares them with integers. Package
// template does not export its functions, so a template calls it.
func comparison(name string) func(a any, others ...any) (bool, error) {
	builtin := template.Must(template.New(name).Parse("{{" + name + " .A .B}}"))
	return func(a any, others ...any) (bool, error) {
		if len(others) == 0 || (len(others) > 1 && name != "eq") {
			return false, errors.New("wrong number of arguments")
		}
		for _, b := range others {
			var result strings.Builder
			pair := struct{ A, B any }{operand(a, b), operand(b, a)}
			if builtin.Execute(&result, pair) != nil {
				return false, fmt.Errorf("cannot compare %T with %T", pair.A, pair.B)
			}
			if result.String() == "true" {
				return true, nil
			}
		}
		return false, nil
	}
}

// operand converts v for a comparison with other.
func operand(v, other any) any {
	if l, ok := v.(literal); ok {
		return l.value()
	}
	if _, ok := other.(literal); ok {
		if n, ok := v.(int); ok {
			return float64(n)
		}
	}
	return v
}
