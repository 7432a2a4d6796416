//go:build process

package promises

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// A picker makes the choices for an input of TestFunctions. testdata/functions/main.go explains the items of each function.
type picker struct{ *rand.Rand }

func (p picker) of(choices ...string) string { return choices[p.IntN(len(choices))] }

func (p picker) upTo(n int, item func() string) (items []string) {
	for range 1 + p.IntN(n) {
		items = append(items, item())
	}
	return items
}

// inputGenerators returns the generator of each function. The settings are those of the release in source.
func inputGenerators(t *testing.T, source string) map[string]func(picker) []string {
	text, err := os.ReadFile(filepath.Join(source, "docs", "config.schema.json"))
	must(t, err)
	var schema struct{ Properties map[string]settingSchema }
	must(t, json.Unmarshal(text, &schema))
	names := slices.Sorted(maps.Keys(schema.Properties))
	return map[string]func(picker) []string{
		"follow":     picker.followedKeys,
		"apply":      picker.appliedDocument,
		"settings":   func(p picker) []string { return p.settings(names, schema.Properties) },
		"json":       func(p picker) []string { return []string{p.jsonObject(2)} },
		"yaml":       linesOf([]string{": ", ":\n  b: ", ":\n- ", ": &x ", ": |\n  ", ": >-\n  "}, "---", "c: *x", "<<: {d: 1}", "revision: 3\nkeys: {a: b}"),
		"toml":       linesOf([]string{" = ", "="}, "[s]", "[s.t]", "[[l]]", "t = {a = 1}", `m = """`+"\nx\\\n y\"\"\""),
		"ini":        linesOf([]string{" = ", "=", ": ", "[] = "}, "[s]", `[s "t"]`, "; comment", "flag", "  continued"),
		"env":        linesOf([]string{"=", "=", " = "}, "export E=1", "M=\"x\ny\"", "R=${a}"),
		"properties": linesOf([]string{"=", " : ", " "}, "! comment", "m=x\\\n  y", `a\ b=1`, "#---"),
	}
}

var plainValues = []string{"", "0", "1", "1", "8\n", "-1", "010", "0x1F", "1_000", "70000", "1.5", "true", "no", "5s", "::1", "x", "{}"}

func (p picker) followedKeys() []string {
	return p.upTo(3, func() string {
		name := p.of(
			"debug", "max_conns", "Max-Conns", "limit", "ratio", "timeout", "mode", "bind", "unknown", "db", "db/host", "db/port",
			"DB/port", "tls", "tls/host", "tls/port", "hosts", "hosts/0", "hosts/1", "replicas/0/host", "replicas/0/port", "labels",
			"labels/a", "labels/env", "limits", "limits/a", "users", "users/ann", "users/ann/port", "users//x/port",
		)
		if p.IntN(4) == 0 {
			name += p.of(".json", ".conf", ".allow", "/", "/x")
		}
		return strings.Replace(name, "/", ".", p.IntN(3)) + "=" + p.of(plainValues...)
	})
}

func (p picker) appliedDocument() []string {
	name := func() string { return p.of("a", "b", "db", "db/host", "db/0", "db/1", "f.json") }
	text := func() string { return p.of(`""`, `"1"`, `"1\n"`, `"x"`) }
	return slices.Concat(
		p.upTo(3, func() string {
			return "file " + name() + ": " + p.of(text(), text(), "{}", "[]", "[1]", "{host: 1}", "null")
		}),
		p.upTo(4, func() string {
			owner := p.of("", "", `,"Lease":1`, `,"Expires":true`)
			return fmt.Sprintf(`stored {"Name":"/c/%s","Text":%s,"Revision":%d%s}`, name(), text(), 1+p.IntN(9), owner)
		}),
		p.upTo(3, func() string {
			return "options {" + p.of(`"Prune":true`, `"Trim":true`, `"Force":true`, `"TTLs":true`, `"Exported":5`, `"Without":["db/"]`) + "}"
		}),
	)
}

// linesOf returns a generator for files with assignments, and with some lines that are specific to their format.
func linesOf(separators []string, specific ...string) func(picker) []string {
	return func(p picker) []string {
		return p.upTo(3, func() string {
			if p.IntN(4) == 0 {
				return p.of(specific...)
			}
			value := p.of(p.of(plainValues...), p.of(`"a b"`, `'a b'`, `"a\n\u00e9"`, "a#b", "a=b", "$a", `C:\dir`, "é", "[1, 2]", "null", "2026-01-02"))
			return p.of("a", "b", "A_B", "c1", "a.b", "a/b", `"q"`) + p.of(separators...) + value + p.of("", "", "", " ", "\r", " # c", " ; c")
		})
	}
}

func (p picker) jsonObject(depth int) string {
	members := p.upTo(3, func() string {
		value := p.of(`""`, `"a\n\u00e9"`, `"\ud800"`, "1.10", "1e3", "-0", "12345678901234567890", "true", "null", "[]", "{}", "[1, [2]]")
		if depth > 0 && p.IntN(4) == 0 {
			value = p.jsonObject(depth - 1)
		}
		return fmt.Sprintf("%q: %s", p.of("a", "b", "a.b", "a/b", "/c", "", "0", "keys", "revision"), value)
	})
	return "{" + strings.Join(members, ", ") + "}"
}

type settingSchema struct{ Type []string }

// settings gives a few settings values from several sources, whose precedence is part of the result.
func (p picker) settings(names []string, schema map[string]settingSchema) []string {
	items := []string{"called " + p.of("kvorum", "etcd")}
	for _, name := range p.upTo(2, func() string { return p.of(names...) }) {
		values := []string{"", "0", "1", "100", "5000", "-1", "10s", "1h", "1d", "1GiB"}
		if slices.Contains(schema[name].Type, "boolean") {
			values = []string{"", "true", "false", "1", "yes"}
		} else if name == "host" {
			values = []string{"", "127.0.0.1", "::1"}
		} else if strings.HasSuffix(name, "urls") || name == "join" { // other addresses would need the network
			values = []string{"", "http://127.0.0.1:1", "https://127.0.0.1:1", "http://127.0.0.1:1,http://[::1]:2", "127.0.0.1:1"}
		}
		variable := strings.ToUpper(strings.ReplaceAll(name, "-", "_")) + "="
		items = append(items, p.upTo(2, func() string {
			return p.of("flag --"+name+"=", "file "+name+": ", "variable ETCD_"+variable, "variable KVORUM_"+variable) + p.of(values...)
		})...)
	}
	return items
}
