//go:build process

package promises

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
)

// A scenario is a store, some input files and a command line. Scripts cover what their authors thought of; scenarios
// combine kinds of keys, documents and commands at random.
//
// Each scenario has its own random numbers. A change of the generator still changes many, and requires a recording.
type scenario struct {
	store   []storedKey
	inputs  map[string]string // files in ../in
	command string
	since   string // the first release that has the command and its flags
	isData  bool   // the output is data, not a report for people

	surroundings surroundings
}

type keyKind string

const (
	plainKey  keyKind = ""
	leasedKey keyKind = " (lease)"
	ttlKey    keyKind = " (TTL)"       // written by the v2 API
	emptyDir  keyKind = " (directory)" // likewise
)

type storedKey struct {
	key, value string
	kind       keyKind
}

func (k storedKey) String() string { return k.key + "=" + strconv.Quote(k.value) + string(k.kind) }

// String describes the scenario completely, on one line.
func (s scenario) String() string {
	text := fmt.Sprintf("%s; with %v", s.command, s.store)
	for _, name := range slices.Sorted(maps.Keys(s.inputs)) {
		text += fmt.Sprintf(", %s %q", name, s.inputs[name])
	}
	return text + string(s.surroundings)
}

type generator struct {
	*rand.Rand
	scenario
}

func generate(seed uint64, n int) scenario {
	g := &generator{rand.New(rand.NewPCG(seed, uint64(n))), scenario{inputs: map[string]string{}, since: "0.1.0"}}
	families := []func(){
		g.apply, g.apply, g.apply, g.apply, g.export, g.export, g.export, g.roundTrip, g.copy, g.copy, g.copy,
		g.restorePrefix, g.template, g.template, g.template, g.sync, g.read, g.write, g.v2, g.backup,
	}
	g.folder("/c/", 1+g.IntN(3))
	families[n%len(families)]()
	return g.scenario
}

func (g *generator) pick(choices ...string) string { return choices[g.IntN(len(choices))] }

// mostly returns one of the usual choices, and one time in five an odd one. A scenario with few oddities shows which
// one causes a difference.
func (g *generator) mostly(usual []string, odd ...string) string {
	if g.IntN(5) == 0 {
		return g.pick(odd...)
	}
	return g.pick(usual...)
}

// flag returns one of some flags half of the time.
func (g *generator) flag(flags ...string) string {
	if g.IntN(2) == 0 {
		return ""
	}
	return " " + g.pick(flags...)
}

var usualNames = []string{"a", "b", "db/port"}

func (g *generator) name() string {
	return g.mostly(usualNames, "db", "seconds", "path", "x y", "ü", ".dot", "a.b", "l/0", "l/10", "l/2")
}

func (g *generator) value() string {
	return g.mostly([]string{"1", "blue"}, "", "on", "007", "2.50", " x ", "two\nlines\n", `"$'`, "\xff", `{"n":1.0}`)
}

// folder adds up to n keys to the store.
func (g *generator) folder(prefix string, n int) {
	for range n {
		k := storedKey{key: prefix + g.name(), value: g.value()}
		switch g.IntN(12) {
		case 0:
			k.kind = leasedKey
		case 1, 2:
			k.kind = ttlKey
		case 3:
			k.kind, k.key, k.value = emptyDir, prefix+"dir", ""
		}
		g.add(k)
	}
}

// add stores a key, unless it exists, or the v2 API would reject it.
func (g *generator) add(k storedKey) {
	conflicts := func(other storedKey) bool {
		nested := strings.HasPrefix(other.key, k.key+"/") || strings.HasPrefix(k.key, other.key+"/")
		return other.key == k.key || nested && k.kind == ttlKey && other.kind == ttlKey
	}
	if !slices.ContainsFunc(g.store, conflicts) {
		g.store = append(g.store, k)
	}
}

// key returns a name below /c/, mostly one that exists.
func (g *generator) key() string {
	if g.IntN(4) == 0 {
		return g.name()
	}
	return strings.TrimPrefix(g.store[g.IntN(len(g.store))].key, "/c/")
}

// run sets the command, in one of the contexts that scripts use.
func (g *generator) run(since, command string) {
	g.since, g.command = since, command
	if g.IntN(5) == 0 {
		g.command = "kvorum lock job --ttl 600 -- " + command
	}
}

func (g *generator) input(name, text string) string {
	g.inputs[name] = text
	return "../in/" + name
}

// document returns a mapping in the flow style, which is YAML and mostly JSON too.
func (g *generator) document() string {
	entries := map[string]string{}
	for range 1 + g.IntN(2) {
		entries[g.key()] = g.mostly([]string{"1", `"new"`}, "{}", "{}", "[]", "null", `""`, "1.10", "true", `{"x": 1}`, "[1, 2]", "!tag x")
	}
	var texts []string
	for _, name := range slices.Sorted(maps.Keys(entries)) {
		texts = append(texts, fmt.Sprintf("%q: %s", name, entries[name]))
	}
	return "{" + strings.Join(texts, ", ") + "}"
}

func (g *generator) apply() {
	file := g.input(g.pick("f.yaml", "f.yaml", "f.json"), g.document())
	g.run("0.2.0", "kvorum apply "+file+" /c/"+g.flag("--prune", "--prune", "--force", "--trim", "--dry-run --exit-code"))
}

func (g *generator) export() {
	target := g.pick("", " --format json", " --format env", " --format env", " out", " out"+g.pick(".yaml", ".json", ".env", ".toml", ".properties", ".txt"))
	g.isData = target == "" || strings.HasPrefix(target, " --")
	g.run("0.2.0", "kvorum export "+g.pick("/c/", "/")+target+g.flag("--no-revision", "--skip-leases"))
}

func (g *generator) roundTrip() {
	file := g.pick("out", "out.yaml", "out.json", "out.env")
	g.since = "0.2.0"
	g.command = fmt.Sprintf("kvorum export /c/ %s --no-revision >/dev/null && kvorum apply %[1]s %s", file, g.pick("/c/", "/d/"))
}

func (g *generator) copy() {
	operands := "/c/ /d/"
	if g.IntN(3) == 0 {
		operands = fmt.Sprintf("'/c/%s' /d/a", g.key())
	}
	g.folder("/d/", g.IntN(3))
	g.run("0.2.0", "kvorum "+g.pick("cp ", "mv ")+operands+g.flag("--force", "--force", "--dry-run"))
}

func (g *generator) restorePrefix() {
	g.command = g.pick(
		"kvorum restore-prefix /c/ --at $EMPTY",
		"kvorum del --prefix /c/ >/dev/null && kvorum restore-prefix /c/ --at $FILLED",
		fmt.Sprintf("kvorum put '/c/%s' new >/dev/null && kvorum restore-prefix /c/ --at $FILLED", g.key()),
	)
}

func (g *generator) template() {
	key := strconv.Quote(g.mostly([]string{""}, "/") + g.key())
	var text string
	switch g.IntN(6) {
	case 0:
		text = "{{key " + key + g.pick("", " | trim", ` | split "n" | join "-"`) + "}}"
	case 1, 2:
		text = "{{" + g.pick("keyOr "+key+` "other"`, "keyOr "+key+` "other"`, "exists "+key) + "}}"
	case 3:
		for i := range g.IntN(2) * 11 {
			g.add(storedKey{key: fmt.Sprint("/c/l/", i), value: "1"})
		}
		text = `{{range keys "` + g.pick("", "l/", "db/") + `"}}{{.` + g.pick("Key", "Name", "Value") + "}};{{end}}"
	case 4:
		g.add(storedKey{key: "/c/json", value: `{"n":` + g.pick("1", "1.0", "2.50", "1000000", `"x"`, "[1]") + "}"})
		text = `{{(key "json" | json).n` + g.pick("", "", ` | printf "%v"`, ` | printf "%T"`) + "}}"
	case 5:
		text = `{{range keys ""}}{{.Name}}={{.Value}} {{end}}`
	}
	g.run("0.2.0", "kvorum sync "+g.mostly([]string{"/c/"}, "/empty/")+" --once --template "+g.input("t", text)+":"+
		g.pick("out", g.input("existing", "old")))
}

func (g *generator) sync() {
	g.run("0.2.0", "kvorum sync "+g.pick("/c/", "/")+" out --once"+g.flag("--exec 'echo ran >>log'"))
}

func (g *generator) read() {
	g.isData = true
	g.run("0.1.0", "kvorum "+g.pick(
		fmt.Sprintf("get '/c/%s'%s", g.key(), g.flag("--print-value-only", "--must-exist", "--hex")),
		"get --prefix /c/"+g.flag("--keys-only", "--count-only", "--limit 1", "--sort-by VALUE"),
		"ls /c"+g.flag("--recursive"),
		"tree /c"+g.flag("--values"),
	))
}

func (g *generator) write() {
	key := "'/c/" + g.key() + "'"
	g.isData = true
	g.run("0.1.0", "kvorum "+g.pick(
		"put "+key+" new"+g.flag("--prev-kv", "--ignore-lease"),
		"del "+key+g.flag("--prefix", "--prev-kv"),
		"mk "+key+" new"+g.flag("--ttl 600"),
		"rm "+key+g.flag("--recursive", "--dir", "--force"),
	))
}

func (g *generator) v2() {
	request := g.pick("", "-X PUT -d value=new ", "-X PUT -d value=new -d ttl=600 ", "-X PUT -d dir=true ", "-X DELETE ")
	g.isData = true
	g.command = fmt.Sprintf("curl -s -o /dev/null -w %%{http_code} %s$V2/c/%s", request, g.pick(usualNames...))
}

func (g *generator) backup() {
	g.command = g.pick(
		"mkdir b && kvorum backup now b",
		"kvorum snapshot save s.db",
		"kvorum snapshot save s.db && kvorum snapshot restore s.db"+g.flag("--data-dir data"),
	)
	if g.IntN(2) == 0 { // as a periodic job would
		g.command = fmt.Sprintf("for run in 1 2; do rm -rf ./* && %s || exit; done", g.command)
	}
}
