package folder

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"runtime"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/kvorum/kvorum/internal/feature/release/fileformat"
	"github.com/kvorum/kvorum/internal/testenv"
)

type values = map[string]string

func valuesOf(f Folder) values {
	all := values{}
	for name, e := range f.Keys {
		all[name] = string(e.Value)
	}
	return all
}

func folderOf(all values) Folder {
	f := Folder{Keys: map[string]Entry{}}
	for name, value := range all {
		f.Keys[name] = Entry{Value: []byte(value)}
	}
	return f
}

const etcdHeader = `{"header":{"cluster_id":1,"member_id":2,"revision":3,"raft_term":2}`

var router = values{"r/tls": "", "r/use": "", "r/servers/0/url": "a", "r/servers/1/url": "b", "r/ports/0": "1.10"}

var samples = []struct {
	format  fileformat.Format
	options Options
	text    string
	want    values
	warning string
}{
	{format: fileformat.YAML, text: "r:\n  tls: {}\n  use: []\n  ports: [1.10]\n  servers:\n  - url: a\n  - url: b\n", want: router},
	{format: fileformat.JSON, text: `{"r": {"tls": {}, "use": [], "ports": [1.10], "servers": [{"url": "a"}, {"url": "b"}]}}`,
		want: router},
	{format: fileformat.TOML, text: "[r]\nuse = []\nports = [1.10]\n[r.tls]\n[[r.servers]]\nurl = 'a'\n[[r.servers]]\nurl = \"b\"",
		want: router},
	{format: fileformat.YAML, text: "a: &a {x: 1, y: {p: 1}}\nb: &b {x: 2, z: 2}\nc:\n  y: {q: 3}\n  <<: [*a, *b]\nd: *b\n",
		want: values{"a/x": "1", "a/y/p": "1", "b/x": "2", "b/z": "2", "c/x": "1", "c/y/q": "3", "c/z": "2",
			"d/x": "2", "d/z": "2"}},
	{format: fileformat.YAML, text: "---\na: !!str 1\n'<<': b\n---\n", want: values{"a": "1", "<<": "b"}},
	{format: fileformat.YAML, options: Options{Document: 2}, text: "a: 1\n---\na: 2\n", want: values{"a": "2"}},
	{format: fileformat.YAML, text: "keys: {a: b}\nsize: 3\n", want: values{"keys/a": "b", "size": "3"}},
	{format: fileformat.YAML, options: Options{Nested: true}, text: "revision: 1\nkeys: {a: b}\n",
		want: values{"revision": "1", "keys/a": "b"}},
	{format: fileformat.JSON, text: "{ // one\n\"a\": \"\\\"//b\", /* \"two\n*/ \"c\": 1}", want: values{"a": `"//b`, "c": "1"}},
	{format: fileformat.TOML, text: "a.b = {c = 0x1F, 'd.e' = 2026-01-02T03:04:05Z}\ns = \"\"\"\nx\\ty\"\"\" # note\nt = true\n" +
		"[[l]]\n[l.m]\nn = 1\n[[l]]\n[l.m]\nn = 2\n",
		want: values{"a/b/c": "0x1F", "a/b/d.e": "2026-01-02T03:04:05Z", "s": "x\ty", "t": "true", "l/0/m/n": "1",
			"l/1/m/n": "2"}},
	{format: fileformat.INI, text: "top=1\n; note\n[db]\n  url = http://h/#a;b\n  flag\n  name: \"x ; y\" ; note\n" +
		"[l]\nv =\n  a>=1\n  # note\n  b\n[db]\nx:y = 2\n",
		want: values{"top": "1", "db/url": "http://h/#a;b", "db/flag": "", "db/name": "x ; y", "l/v": "a>=1\nb",
			"db/x:y": "2"}, warning: "line 5: a name without a value"},
	{format: fileformat.Properties, text: "# c\\\n! c\na.b = ${x} # y \nc\\ d:\\u00e9\\uD83D\\uDE00\\n\\\\\ne 1,\\\r\n   #2\nf\n",
		want: values{"a.b": "${x} # y ", "c d": "é😀\n\\", "e": "1,#2", "f": ""}},
	{format: fileformat.YAML, text: "%YAML 1.2\n# c\n---\n\"a\\/\\\\/\": ['\\/', \\\\\\/]\n", warning: "contains /",
		want: values{`a/\//0`: `\/`, `a/\//1`: `\\\/`}},
	{format: fileformat.Env, text: "# revision: 3f2a9c\n# key: \"x\nexport\tdiscovery.type=a\nb-c = d\n",
		want: values{"discovery.type": "a", "b-c": "d"}},
	{format: fileformat.Properties, options: Options{Document: 2}, text: "#---\na=1\n#---\n!---\nb=2\n #---\nc=3\n#---\nd=4",
		want: values{"b": "2", "c": "3"}},
	{format: fileformat.Properties, text: "a=1\na=2", want: values{"a": "2"}, warning: `line 2: "a" is given twice`},
	{format: fileformat.Env, text: "# key: ask the team\nA= # note\nB=5\t# note\nC=#fff\nD='${x}'\nE=\"\\${x}\"\n",
		want: values{"A": "", "B": "5", "C": "#fff", "D": "${x}", "E": "${x}"}, warning: "line 4: a shell"},
	{format: fileformat.Env, text: "A=1\rB=${A}/x\r", want: values{"A": "1", "B": "${A}/x"}, warning: "line 2: the value is stored as typed"},
	{format: fileformat.JSON, text: `[{"key":"a/","flags":0,"value":""},{"key":"a/b","flags":7,"value":"/w=="}]`,
		want: values{"a/b": "\xff"}, warning: "Consul flags"},
	{format: fileformat.JSON, text: etcdHeader + `,"kvs":[{"key":"L2E=","value":"MQ=="},{"key":"L2I="},{"key":"L2M=","lease":5}]}`,
		want: values{"/a": "1", "/b": ""}, warning: `"/c" is skipped`},
	{format: fileformat.JSON, text: etcdHeader + "}", want: values{}},
	{format: fileformat.YAML, text: "\xff\xfea\x00:\x00 \x00\x4d\x91", want: values{"a": "配"}},
	{format: fileformat.Env, text: "\xfe\xff\x00A\x00=\x91\x4d", want: values{"A": "配"}},
	{format: fileformat.Env, options: Options{Encoding: "utf-16be"}, text: "\x00A\x00=\x91\x4d", want: values{"A": "配"}},
	{format: fileformat.Env, options: Options{Encoding: "gbk"}, text: "\ufeffA=配\ufffd", want: values{"A": "配\ufffd"}},
	{format: fileformat.YAML, options: Options{Encoding: "GBK"}, text: "a: \xc5\xe4", want: values{"a": "配"}},
	{format: fileformat.Properties, options: Options{Encoding: "latin1"}, text: "a=\xe9", want: values{"a": "é"}},
}

func TestParse_ReadsCommonFiles(t *testing.T) {
	for _, s := range samples {
		d, err := Parse([]byte(s.text), s.format, s.options)
		if diff := cmp.Diff(s.want, valuesOf(d.Folder)); err != nil || diff != "" {
			t.Errorf("%s %q: %v\n%s", s.format, s.text, err, diff)
		}
		if got := strings.Join(d.Warnings, "\n"); !strings.Contains(got, s.warning) || s.warning == "" && got != "" {
			t.Errorf("%s %q: warnings %q, want %q", s.format, s.text, got, s.warning)
		}
	}
}

func TestParse_RejectsAmbiguousFiles(t *testing.T) {
	for _, test := range []struct {
		format     fileformat.Format
		options    Options
		text, want string
	}{
		{fileformat.YAML, Options{}, "revision: 4\nkeys:\n  a: b\nsize: 3\n", `line 4: "size" is outside "keys"`},
		{fileformat.YAML, Options{}, "# kvorum export /a/\nkeys:\n  a: b\nsize: 3\n", `line 4: "size" is outside "keys"`},
		{fileformat.YAML, Options{}, "a: 1\nb: !Winter2026\n", "line 2: YAML reads text that begins with !"},
		{fileformat.YAML, Options{}, "a: !include other.yaml\n", "line 1: YAML reads text that begins with !"},
		{fileformat.YAML, Options{}, "a: 1\nb: &x9Tq\n", "line 2: YAML reads text that begins with &"},
		{fileformat.YAML, Options{}, "a: 1\nb: *x9Tq\n", "line 2: unknown anchor"},
		{fileformat.YAML, Options{}, "a: 1\nb: \x01\n", "line 2: control characters"},
		{fileformat.YAML, Options{}, `a: "\q"`, "line 1: found unknown escape"},
		{fileformat.Env, Options{}, "# kvorum export /a/\n# revision: 3f\n", `line 2: revision "3f"`},
		{fileformat.Properties, Options{Document: 2}, "#---\na=1\n#---\n", "there is no document 2"},
		{fileformat.YAML, Options{}, "a: &a\n  b: *a\n", "line 2: the alias \"a\" is inside"},
		{fileformat.YAML, Options{}, "a:\n  <<: 1\n", "line 2: the value of <<"},
		{fileformat.YAML, Options{}, "a:\n  <<: {b: 1}\n  <<: {b: 2}\n", "line 3: << is given twice"},
		{fileformat.YAML, Options{}, "a: 1\n---\na: 2\n", "line 2: a second document begins here: choose one with --document (1 to 2)"},
		{fileformat.YAML, Options{Document: 3}, "a: 1\n---\na: 2\n", "there is no document 3"},
		{fileformat.YAML, Options{RejectLists: true}, "db:\n  port: [1]", `line 2: the value of "db/port" is a list`},
		{fileformat.YAML, Options{}, "```yaml\na: 1\n```\n", "Markdown code fence"},
		{fileformat.TOML, Options{}, "a = 1\nb =\u00a02\n", "line 2 contains a no-break space"},
		{fileformat.YAML, Options{}, "a: 1\nb: \xc5\xe4", "line 2 is not UTF-8"},
		{fileformat.YAML, Options{Encoding: "gbk"}, "a: 1\nb: \xc5", "line 2 is not GBK"},
		{fileformat.YAML, Options{}, "\ufeffa: 1\nb: \xc5\xe4", "line 2 is not UTF-8"},
		{fileformat.Env, Options{}, "A\x00=\x001\x00", "line 1 is not UTF-8"},
		{fileformat.Env, Options{}, "\xff\xfeA\x00=\x00\n\x00B\x00=\x00\x3d\xd8", "line 2 is not UTF-8"},
		{fileformat.YAML, Options{Encoding: "klingon"}, "a: 1", "unknown encoding"},
		{fileformat.JSON, Options{}, etcdHeader + `,"kvs":[{"key":"YQ==","value":"MQ=="}],"more":true}`, "incomplete"},
		{fileformat.JSON, Options{}, etcdHeader + `,"kvs":[{"key":"YQ=="}]}`, "--keys-only"},
		{fileformat.JSON, Options{}, `[{"key":"a","flags":0,"value":"?"}]`, "line 1: the field \"value\" is not base64"},
		{fileformat.JSON, Options{}, "{\"a\": 1,\n}", "remove the comma after the last element"},
		{fileformat.JSON, Options{}, `{"a": [1, ]}`, "remove the comma after the last element"},
		{fileformat.JSON, Options{}, "{\"a\": [1,\n2}", "line 2: not JSON: invalid character '}' after array element"},
		{fileformat.JSON, Options{}, "{\"a\": 1,\n2: 3}", "line 2: not JSON"},
		{fileformat.JSON, Options{}, `{"a": "b`, "ends too early"},
		{fileformat.TOML, Options{}, "a = 1\na = 2\n", `line 2: "a" is given twice`},
		{fileformat.TOML, Options{}, "[a]\n[b]\n[a]\n", `line 3: "a" is given twice`},
		{fileformat.TOML, Options{}, "a = []\n[a.b]\n", `line 2: "a" is given twice`},
		{fileformat.TOML, Options{}, "a = 1\nb = word\n", "line 2: not TOML"},
		{fileformat.INI, Options{}, "[a]\nb = 1 ; note\n", "line 2: the text after ; or #"},
		{fileformat.INI, Options{}, "[a]\nb = 1\n  c = 2\n", "line 3: this line may be"},
		{fileformat.INI, Options{}, "[a]\nb = 1\nb = 2\n", `line 3: the key "a/b" is given twice`},
		{fileformat.INI, Options{}, "!includedir /etc/mysql\n", "line 1: !include and !includedir"},
		{fileformat.Properties, Options{}, "a=1\nb=C:\\users", `line 2: invalid \u escape`},
		{fileformat.Properties, Options{}, `a=\uD83D`, `line 1: invalid \u escape`},
	} {
		_, err := Parse([]byte(test.text), test.format, test.options)
		if err == nil || !strings.Contains(err.Error(), test.want) {
			t.Errorf("%s %q: %v, want %s", test.format, test.text, err, test.want)
		}
	}
}

func TestParse_RejectsExpansionEarly(t *testing.T) {
	testenv.Full(t)
	lines := func(n int, format string) string {
		var out strings.Builder
		for i := range n {
			fmt.Fprintf(&out, format, i+1, i)
		}
		return out.String()
	}
	long := strings.Repeat("n", 50)
	for name, test := range map[string]struct {
		format fileformat.Format
		text   string
	}{
		"deep":    {fileformat.YAML, "x: " + strings.Repeat("{"+long+": ", 9000) + "1" + strings.Repeat("}", 9000)},
		"wide":    {fileformat.YAML, strings.Repeat("{"+long+": ", 200) + "{" + lines(4000, "%d: %d,") + strings.Repeat("}", 201)},
		"aliases": {fileformat.YAML, "a0: &a0 x\n" + lines(60, "a%[1]d: &a%[1]d [*a%[2]d, *a%[2]d]\n")},
		"merges":  {fileformat.YAML, "a0: &a0 {}\n" + lines(10_000, "a%[1]d: &a%[1]d {<<: *a%[2]d, k%[1]d: 1}\n")},
		"export":  {fileformat.YAML, "keys:\n  a: &a " + strings.Repeat(long, 2000) + "\n" + lines(5000, "  k%d-%d: *a\n")},
		"json":    {fileformat.JSON, `{"` + strings.Repeat(long, 2000) + `": [` + strings.Repeat("1,", 50_000) + "1]}"},
		"dotted":  {fileformat.TOML, strings.Repeat("a.", 100_000) + "a = 1"},
		"arrays":  {fileformat.TOML, "a = " + strings.Repeat("[", 5000) + strings.Repeat("]", 5000)},
		"section": {fileformat.INI, "[" + strings.Repeat(long, 2000) + "]\n" + lines(10_000, "k%d=%d\n")},
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := Decode([]byte(test.text), test.format)
		runtime.ReadMemStats(&after)
		if err == nil || !strings.Contains(err.Error(), "the limit is") {
			t.Errorf("%s: %.200v", name, err)
		}
		if allocated := after.TotalAlloc - before.TotalAlloc; allocated > 100<<20 {
			t.Errorf("%s: allocated %d MiB", name, allocated>>20)
		}
	}
}

func TestDocument_ReplacesListsAsAWhole(t *testing.T) {
	d, err := Parse([]byte("a:\n  list: [{url: x}]\n  map: {0: x}\n"), fileformat.YAML, Options{})
	if err == nil {
		err = d.StripPrefix(d.CommonFolder())
	}
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]bool{
		"list": true, "list/0/weight": true, "list/1": true, "list/10/url": true,
		"list/name": false, "list/01": false, "list2/1": false, "map/1": false,
	} {
		if got := d.Replaces(name); got != want {
			t.Errorf("%q is replaced: %v", name, got)
		}
	}
}

// Documents without lists delete nothing.
func TestDocument_ReplacesOnlyWithAList(t *testing.T) {
	for text, want := range map[string]bool{"l: []": true, "l:": false, "l: ''": false, "l: 1": false} {
		if d, err := Parse([]byte(text), fileformat.YAML, Options{}); err != nil || d.Replaces("l/0") != want {
			t.Errorf("%q replaces l/0: %v, %v", text, !want, err)
		}
	}
}

func TestEncodeNested_RoundTrip(t *testing.T) {
	text, _, err := EncodeNested(folderOf(router), fileformat.YAML)
	want := "r:\n  ports:\n    - 1.10\n  servers:\n    - url: a\n    - url: b\n  tls: \"\"\n  use: \"\"\n"
	if err != nil || string(text) != want {
		t.Errorf("%v\n%s", err, text)
	}
	for _, keys := range []values{{"a": "", "a.b": "", "a/b": ""}, {"a": "\xff"}, {"keys/a": ""}} {
		if text, _, err := EncodeNested(folderOf(keys), fileformat.YAML); err == nil {
			t.Errorf("%q is written as %s", keys, text)
		}
	}
	written := 0
	for seed := range uint64(1000) {
		r := rand.New(rand.NewPCG(seed, 2))
		keys := valuesOf(random(r, 3))
		for i, value := range valuesOf(random(r, 2)) {
			keys[fmt.Sprint("list/", r.IntN(2))], keys["deep/0/0/"+i] = value, value
		}
		for _, format := range []fileformat.Format{fileformat.YAML, fileformat.JSON} {
			text, _, err := EncodeNested(folderOf(keys), format)
			if err != nil {
				continue
			}
			written++
			if got, err := Decode(text, format); err != nil || !maps.Equal(keys, valuesOf(got)) {
				t.Fatalf("seed %d: %v\n%s\n%s", seed, err, cmp.Diff(keys, valuesOf(got)), text)
			}
		}
	}
	if written < 100 {
		t.Errorf("only %d documents were written", written)
	}
}

func TestEncode_JoinsBatchesOfYAML(t *testing.T) {
	keys := values{}
	for i := range 2*yamlBatchKeys + 1 {
		keys[fmt.Sprint(i)] = "a block scalar that keeps its blank lines\n\n"
	}
	f := folderOf(keys)
	var whole strings.Builder
	if err := writeYAML(&whole, yamlKeys(f, f.Names())); err != nil {
		t.Fatal(err)
	}
	if text, err := Encode(f, fileformat.YAML, ""); err != nil || string(text) != whole.String() {
		t.Errorf("%v\n%s", err, cmp.Diff(whole.String(), string(text)))
	}
}

func TestEncode_TextStaysText(t *testing.T) {
	text, err := Encode(folderOf(values{"a": "no", "b": "12:30"}), fileformat.YAML, "x\ny")
	if want := "# x\\ny\nkeys:\n  a: \"no\"\n  b: \"12:30\"\n"; err != nil || string(text) != want {
		t.Errorf("%v\n%s", err, text)
	}
	for _, keys := range []values{{"random": "a[$(id)]"}, {"PS4": "`id`"}, {"random": "1+A", "a": "x[$(id)]"}} {
		if text, err := Encode(folderOf(keys), fileformat.Env, ""); err == nil {
			t.Errorf("%s is written as %s", keys, text)
		}
	}
	for _, key := range []string{"random", "RANDOM", "path", "ld/preload", "uid", "home"} {
		keys := values{key: "x"}
		if _, err := Encode(folderOf(keys), fileformat.Env, ""); err != nil {
			t.Error(err)
		}
		if warnings := listOf(folderOf(keys)).Warnings(Form{Format: fileformat.Env}); len(warnings) != 1 {
			t.Errorf("%s: warnings %q", key, warnings)
		}
		text, err := Form{Format: fileformat.Env, EnvPrefix: "APP_"}.Encode(folderOf(keys))
		if got, _ := Decode(text, fileformat.Env); err != nil || !maps.Equal(keys, valuesOf(got)) {
			t.Errorf("%v: %s is read as %v", err, text, got)
		}
	}
	if got, want := Printable("é\t\n\r\x1b[2K\u009b\u202e\xff"), "é\t\n"+`\r\x1b[2K\u009b\u202e\xff`; got != want {
		t.Errorf("Printable returns %q, want %q", got, want)
	}
}

func TestParse_NamesTheFlagsThatAConsulFileLacks(t *testing.T) {
	if _, err := Parse([]byte(`[{"key": "a", "value": "MQ=="}]`), fileformat.JSON, Options{}); err == nil || !strings.Contains(err.Error(), `"flags": 0`) {
		t.Errorf("got %v", err)
	}
}
