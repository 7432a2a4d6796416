package folder

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/kvorum/kvorum/internal/feature/release/fileformat"
	"github.com/kvorum/kvorum/internal/testenv"
)

// The tests in this file compare the readers with independent parsers. A generated file must be read as the other
// parser reads it, or cause a warning or an error that names a line.

// A grammar generates files. In a template, <name> is replaced by a random alternative of the rule with that name.
type grammar map[string][]string

var ruleName = regexp.MustCompile(`<[a-z]+>`)

func (g grammar) expand(r *rand.Rand, template string) string {
	return ruleName.ReplaceAllStringFunc(template, func(name string) string {
		alternatives := g[name[1:len(name)-1]]
		return g.expand(r, alternatives[r.IntN(len(alternatives))])
	})
}

// files expands the rule "file" with the seeds 0, 1, 2 and so on.
func (g grammar) files(count int) (texts []string) {
	for seed := range uint64(count) {
		texts = append(texts, g.expand(rand.New(rand.NewPCG(seed, 3)), "<file>"))
	}
	return texts
}

var iniGrammar = grammar{
	"file":    {"<section>\n<line>\n", "<section>\n<line>\n<line>", "<section>\n<line>\n<section>\r\n<line>\r\n"},
	"section": {"[s]", "[t]", "[s] ; note", "[S]", "[DEFAULT]", "[u.v]", `[remote "origin"]`},
	"line": {
		"<name><is><value>", "<name><is><value>", "<name><is><value>", "<name>=<word>", "\t<name> = <word>", "<name>",
		"# <value>\n<name>=1", "; <value>\n<name>=1", "<name> =\n  <word>\n\n  <value>", "<name> = <word>\n <value>",
	},
	"name": {"a", "b", "c", "d-e", "f1", "A", "g_h", "i.j"},
	"is":   {"=", "=", " = ", " = ", ":", ": ", "\u00a0=\u00a0"},
	"value": {
		"<word>", "<word> <word>", "<word><odd><word>", "<odd><word>", "<word><odd>", `"<value>"`, "'<value>'", "",
	},
	"word": {"x", "007", "http://h/p", "é配", "a,b", "on"},
	"odd": {
		";", "#", " ;", " #", `"`, "'", `\`, `\\`, `\"`, `\t`, `\d`, "\\\n", "=", ":", "?a=b", "%", "%%", "%(a)s", "$",
		"[", "]", "\u3000", "  ",
	},
}

// The shell runs these files, so they name no real command and redirect only to the working directory.
var envGrammar = grammar{
	"file": {"<line>\n", "<line>\n<line>", "A=1\n<line>\n"},
	"line": {
		"<name>=<value>", "<name>=<value>", "export <name>=<value>", "  <name>=<value> # note", "<name>= <value>",
		"export <name>= <value>", "<name> = <value>", "# <word>\\\n<name>=<word>",
	},
	"name":  {"B", "C", "d", "_E", "F1"},
	"value": {"<word>", "<text>", `"<text>"`, "'<text>'", `"<word>"<odd>`, ""},
	"text":  {"<word>", "<word><odd><word>", "<odd><word>", "<word><odd>", "<odd><odd>"},
	"word":  {"x", "007", "h:1", "é配", "x,y", "G=1"},
	"odd": {
		" ", "\t", "\n", "#", " #", ";", "&", "|", ">out ", "(", `"`, "'", `\`, `\\`, `\"`, `\n`, `\$`, "\\\n", "\\`",
		"$", "$A", "${A}", "$1", "$?", "$-", "$(echo 1)", "`echo 1`", "$((1))", "~", ":~", "*", "!", "{x,y}", "\u00a0",
	},
}

var propertiesGrammar = grammar{
	"file": {"<line>", "<line><end>", "<line><end><line><end>", "<line><end><line><end><line>"},
	"end":  {"\n", "\r\n", "\r", "\n\n", "\\\n", "\\\r\n  "},
	"line": {"<text><is><text>", "a.b<is><text>", " c<is><text>", "<text>", "#<text>", "!<text>", "", " "},
	"is":   {"=", " = ", ":", " ", "\t:\f", " = =", ""},
	"text": {"<word>", "<word><odd><word>", "<odd><word>", "<word><odd>", "<odd><odd>"},
	"word": {"x", "007", "é配", "${y}", "n"},
	"odd": {
		" ", "\f", "#", "!", "=", ":", `"`, `\`, `\\`, `\ `, `\=`, `\:`, `\t`, `\u00e9`, `\u00`, `\uD83D\uDE00`, `\é`,
		"\u00a0", "\u2028",
	},
}

var yamlGrammar = grammar{
	"file": {
		"<entry>", "<entry>z: <value>\n", "---\n<entry>", "%YAML 1.2\n---\n<entry>...\n",
		"base: &base {a: <word>, m: <value>}\n<name>:\n  <<: *base\n  a: <value>\n",
	},
	"entry": {
		"<name>: <value>\n", "<name>: <value> # note\r\n", "<name>:\n  <name>: <value>\n",
		"<name>:\n- <value>\n- <value>\n", "<name>: <block>\n  <text>\n\n   <text>\n  <word>\n\n",
		"<name>: <word>\n  <text>\n", "<name>: &x <value>\ny: *x\n",
	},
	"block": {"|", "|-", "|+", ">", ">-", "|1"},
	"name":  {"a", "b", "c d", `"e.f"`, "配", "g/h", "0", "80", "on"},
	"value": {
		"<word>", "<typed>", "<typed>", `"<typed>"`, "<text>", `"<text>"`, "'<text>'", "[<value>, <word>]",
		"{k: <value>}", "{}", "[]", "",
	},
	"text": {"<word><odd><word>", "<odd><word>", "<word><odd>", "<odd>"},
	"word": {"x", "é配", "http://h/p", "x y"},
	"typed": {
		"1", "-7", "007", "089", "3.10", "1.0", "1.5", ".5", "1.", "1e3", "1.5e+3", "+1", "-0", "1_000", "0x1F", "0o7",
		"0b1", "0x123456789abcdef01", "12345678901234567890123", "12:30", ".inf", ".NaN", "true", "True", "no", "y",
		"null", "~", "2026-01-02", "2026-1-2", "2026-01-02T03:04:05Z", "2026-01-02 03:04:05 +1", "=", "<<",
	},
	"odd": {
		" ", "\t", "#", " #", ":", ": ", ",", "-", "- ", "?", "&", "*", "!", "%", "@", "|", ">", "=", "<<", "[", "}",
		`"`, "'", "''", `\`, `\\`, `\/`, `\\/`, `\n`, `\x41`, `\u00e9`, "\\\n  ", "\n  ", "\u00a0", "\u0085", "\u2028",
	},
}

var jsonGrammar = grammar{
	"file": {`{"a": <value>}`, "{\"<text>\": <value>,\r\n\"z\": <value>}"},
	"value": {
		`"<text>"`, `"<text>"`, "1.10", "-0", "1E+2", "true", "null", "{}", "[]", "[<value>, 1]", `{"k": <value>}`,
	},
	"text": {"x", "é<odd>", "<odd>x<odd>"},
	"odd":  {`\"`, `\\`, `\/`, `\n`, "//", "/*", "*/", `\u00e9`, `\ud83d\ude00`, `\ud83d`, `\ufffd`, "\u2028", "\t"},
}

var tomlGrammar = grammar{
	"file": {"<pair>", "<table><pair><pair>", "<pair><table><pair><table><pair>"},
	"table": {
		"[s]\n", "[s.t]\n", "[[l]]\n", "[[l.m]]\n", "[ 's' . \"u.v\" ] # note\n", "[a]\r\n",
	},
	"pair": {"<name> = <value>\n", "<name>=<value> # note\r\n"},
	"name": {"a", "b", "c-d", "e.f", "e.g", `"h.i"`, "'j k'", "1"},
	"value": {
		`"<text>"`, "'<text>'", "\"\"\"\n<text>\"\"\"", "'''<text>'''", "7", "1.10", "true", "[]", "{}",
		"[<value>, <value>,]", "{<name> = <value>}",
	},
	"text": {"x", "é<odd>", "<odd>x<odd>"},
	"odd":  {" ", "#", `"`, "'", `\`, `\\`, `\"`, `\t`, `\u00e9`, `\U0001F600`, "\n", "\r\n", "\\\n  "},
}

// A peer is an independent parser. It returns the keys of each file, or nil for a file that it rejects.
type peer func(t *testing.T, files []string) []values

func need(t *testing.T, program, debianPackage string) string {
	path, err := exec.LookPath(program)
	if err != nil {
		testenv.Missing(t, "%s is missing; on Debian, install %s", program, debianPackage)
	}
	return path
}

// readLines runs a program that prints a line of JSON for each file.
func readLines(t *testing.T, files []string, command ...string) (all []values) {
	cmd := exec.CommandContext(t.Context(), command[0], append(command[1:], files...)...)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	for line := range bytes.Lines(out) {
		all = append(all, nil)
		if err := json.Unmarshal(line, &all[len(all)-1]); err != nil {
			t.Fatalf("%s: %v", line, err)
		}
	}
	if err != nil || len(all) != len(files) {
		t.Fatalf("%s has read %d of %d files: %v", command[0], len(all), len(files), err)
	}
	return all
}

func python(mode string) peer {
	return func(t *testing.T, files []string) []values {
		for _, program := range []string{"/usr/bin/python3", "python3"} {
			if exec.Command(program, "-c", "import tomllib, yaml").Run() == nil {
				return readLines(t, files, program, "testdata/read.py", mode)
			}
		}
		testenv.Missing(t, "Python 3.11 or later with PyYAML is missing; on Debian, install python3-yaml")
		return nil
	}
}

func java(t *testing.T, files []string) []values {
	need(t, "javac", "default-jdk-headless")
	return readLines(t, files, need(t, "java", "default-jdk-headless"), "-XX:TieredStopAtLevel=1", "testdata/Read.java")
}

// readEach runs a program for each file. It prints pairs that end with NUL, or else complains on standard error.
func readEach(t *testing.T, files []string, separator string, command ...string) (all []values) {
	dir := t.TempDir()
	for _, file := range files {
		var complaints bytes.Buffer
		cmd := exec.CommandContext(t.Context(), command[0], append(command[1:], file)...)
		cmd.Dir, cmd.Env, cmd.Stderr = dir, []string{"PATH=" + dir, "HOME=" + dir}, &complaints
		out, err := cmd.Output()
		if err != nil || complaints.Len() > 0 {
			all = append(all, nil)
			continue
		}
		keys := values{}
		for pair := range strings.SplitSeq(string(out), "\x00") {
			if name, value, _ := strings.Cut(pair, separator); name != "" {
				keys[name] = value
			}
		}
		all = append(all, keys)
	}
	return all
}

func git(t *testing.T, files []string) []values {
	return readEach(t, files, "\n", need(t, "git", "git"), "config", "--list", "--null", "--file")
}

func shell(name string) peer {
	return func(t *testing.T, files []string) []values {
		script := `set -a; . "$0"; wait; exec ` + need(t, "env", "coreutils") + " -0"
		all := readEach(t, files, "=", need(t, name, name), "-c", script)
		for _, variables := range all {
			for _, own := range []string{"PATH", "HOME", "PWD", "OLDPWD", "SHLVL", "_"} {
				delete(variables, own)
			}
		}
		return all
	}
}

func writeFiles(t *testing.T, texts []string) (files []string) {
	dir := t.TempDir()
	for i, text := range texts {
		files = append(files, filepath.Join(dir, strconv.Itoa(i)))
		if err := os.WriteFile(files[i], []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return files
}

// iniName removes the differences in how dialects spell the full name of a setting.
func iniName(name string) string {
	return strings.NewReplacer(` "`, ".", `"`, "", "/", ".").Replace(strings.ToLower(name))
}

func renamed(keys values, rename func(string) string) values {
	if rename == nil {
		return keys
	}
	result := values{}
	for name, value := range keys {
		result[rename(name)] = value
	}
	return result
}

var namesLine = regexp.MustCompile(`\blines? \d+`)

// explains reports whether a warning can explain a difference. Those about later exports and other readers cannot.
func explains(warning string) bool {
	for _, d := range []ambiguity{nameIndented, nameSplit, namesIndexes, propertiesMerged} {
		if strings.HasSuffix(warning, ambiguityTexts[d]) {
			return false
		}
	}
	return namesLine.MatchString(warning) && !strings.Contains(warning, "as in Java")
}

func TestParse_AgreesWithOtherParsersOrReportsTheLine(t *testing.T) {
	testenv.Full(t)
	count := testenv.ByTier(0, 600, 10_000)
	for _, test := range []struct {
		name    string
		format  fileformat.Format
		grammar grammar
		peer    peer
		rename  func(string) string
	}{
		{"configparser", fileformat.INI, iniGrammar, python("ini"), iniName},
		{"git", fileformat.INI, iniGrammar, git, iniName},
		{"dash", fileformat.Env, envGrammar, shell("dash"), nil},
		{"bash", fileformat.Env, envGrammar, shell("bash"), nil},
		{"java", fileformat.Properties, propertiesGrammar, java, nil},
		{"pyyaml", fileformat.YAML, yamlGrammar, python("yaml"), nil},
		{"json", fileformat.JSON, jsonGrammar, python("json"), nil},
		{"tomllib", fileformat.TOML, tomlGrammar, python("toml"), nil},
	} {
		t.Run(test.name, func(t *testing.T) {
			texts := test.grammar.files(count)
			var silent, warned, rejected int
			for seed, theirs := range test.peer(t, writeFiles(t, texts)) {
				d, err := Parse([]byte(texts[seed]), test.format, Options{})
				ours := valuesOf(d.Folder)
				switch {
				case theirs == nil:
				case err != nil:
					rejected++
					if !namesLine.MatchString(err.Error()) {
						t.Errorf("seed %d: %q: the error names no line: %v", seed, texts[seed], err)
					}
				case slices.ContainsFunc(d.Warnings, explains):
					warned++
				case maps.Equal(renamed(ours, test.rename), renamed(theirs, test.rename)):
					silent++
				default:
					t.Errorf("seed %d: %q is read as %q, want %q or a warning", seed, texts[seed], ours, theirs)
				}
			}
			t.Logf("%d files are read alike, %d cause a warning, %d are rejected", silent, warned, rejected)
			if silent < count/10 {
				t.Error("too few files are accepted without a warning")
			}
		})
	}
}

func TestEncodeNested_ParsesAsTheAppliedDocumentOrWarns(t *testing.T) {
	testenv.Full(t)
	var pairs, warnings []string
	for seed, text := range yamlGrammar.files(testenv.ByTier(0, 1000, 10_000)) {
		d, err := Parse([]byte(text), fileformat.YAML, Options{})
		if err != nil || len(d.Warnings) > 0 || strings.Contains(text, "g/h") { // a path, which is meant to be nested
			continue
		}
		exported, warned, err := EncodeNested(d.Folder, []fileformat.Format{fileformat.YAML, fileformat.JSON}[seed%2])
		if err != nil {
			t.Fatalf("%q: %v", text, err)
		}
		pairs, warnings = append(pairs, text+"\x00"+string(exported)), append(warnings, strings.Join(warned, "\n"))
	}
	same := 0
	for i, changed := range python("changed")(t, writeFiles(t, pairs)) {
		for path := range changed {
			if !strings.Contains(warnings[i], strconv.Quote(path)) {
				t.Errorf("%q: %s has changed, but the warnings are %q", pairs[i], path, warnings[i])
			}
		}
		if changed != nil && len(changed) == 0 {
			same++
		}
	}
	t.Logf("%d of %d documents parse as before", same, len(pairs))
	if same < len(pairs)/5 {
		t.Error("too few documents parse as before")
	}
}

func TestEncode_ShellsReadVariablesAsStored(t *testing.T) {
	testenv.Full(t)
	keys := values{}
	for i, text := range envGrammar.files(300) {
		keys[fmt.Sprint("V", i)] = text
	}
	text, err := Encode(folderOf(keys), fileformat.Env, ExportTitle("/"))
	if d, failed := Parse(text, fileformat.Env, Options{}); err != nil || failed != nil || len(d.Warnings) > 0 {
		t.Fatalf("%v, %v, %q", err, failed, d.Warnings)
	}
	for _, name := range []string{"dash", "bash"} {
		if diff := cmp.Diff(keys, shell(name)(t, writeFiles(t, []string{string(text)}))[0]); diff != "" {
			t.Errorf("%s: %s", name, diff)
		}
	}
}
