package folder

import (
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/kvorum/kvorum/internal/feature/release/fileformat"
)

func TestParse_ReportsDisputedLines(t *testing.T) {
	covered := map[ambiguity]bool{}
	for _, test := range []struct {
		format fileformat.Format
		text   string // in which line 2 is disputed
		want   ambiguity
	}{
		{fileformat.INI, "[s]\nurl:h?a=b", iniColon},
		{fileformat.INI, "[s]\nlimit=128M;was 64M", iniCommentKept},
		{fileformat.INI, "[s]\npassword=abc#def", iniCommentKept},
		{fileformat.INI, "[s]\nx = say \"hi\" now", iniQuoteKept},
		{fileformat.INI, "[s]\nx = 'y'", iniUnquoted},
		{fileformat.INI, "[s]\nx = C:\\temp", iniEscape},
		{fileformat.INI, "[s]\nx = %(home)s/y", notExpanded},
		{fileformat.INI, "[s]\nx =\u00a0y", unicodeSpace},
		{fileformat.INI, "[s]\nskip-networking", iniFlag},
		{fileformat.INI, "x = a\n  b", iniContinued},
		{fileformat.INI, "x = a\nX = b", iniCase},
		{fileformat.INI, "[s]\n[DEFAULT]\nx = a", iniDefaults},
		{fileformat.INI, "[a.b]\nurl = http://h/?a=b&c=%20\npath: C:\\dir\nempty =", unambiguous},
		{fileformat.Env, "A=1\nB=$A/x", notExpanded},
		{fileformat.Env, "A=1\nB=\"x\n`id`\"", notExpanded},
		{fileformat.Env, "A=1\nB=a&b", envUnquoted},
		{fileformat.Env, "A=1\nB=~/x", envUnquoted},
		{fileformat.Env, "A=1\nB=\"a\\nb\"", envEscape},
		{fileformat.Env, "A='$x \\n'\nB=\"\\$x \\\\n 5$\" # c\nC = h:1/a,b=c\nD=", unambiguous},
		{fileformat.Properties, "a=1\n#---\nb=2", propertiesMerged},
		{fileformat.Properties, "a=1\n\\\n#b", propertiesBackslash},
		{fileformat.Properties, "#---\na=1\n#----\nb=2\n#---\n", unambiguous},
		{fileformat.YAML, "a: 1\nb: &x9:Tq", yamlAnchor},
		{fileformat.YAML, "# mine\nkeys:\n  signing: abc", yamlTakenForExport},
		{fileformat.YAML, "# kvorum export /a/\nkeys:\n  a/b: c", unambiguous},
		{fileformat.YAML, "labels:\n  app.example/name: shop", nameSplit},
		{fileformat.YAML, "db:\n\u00a0\u00a0host: a", nameIndented},
		{fileformat.YAML, "db:\n\u3000host: a", nameIndented},
		{fileformat.YAML, "text: |\n  \u3000a: b", unambiguous},
		{fileformat.YAML, "db/host: a\ndb/port: 1", unambiguous},
		{fileformat.YAML, "a: {0: x, 2: y}\nb: {1: x, 0: y}", namesIndexes},
		{fileformat.JSON, "{\"a\": \"\\ufffd\",\n\"\\ud83d\": 1}", jsonSurrogate},
		{fileformat.TOML, "a = \"\\r\\n\"\r\nb = '''x\r\ny'''", tomlLineEnds},
	} {
		want := Warnings{"line 2: " + ambiguityTexts[test.want]}
		covered[test.want] = true
		if test.want == unambiguous {
			want = nil
		}
		if d, err := Parse([]byte(test.text), test.format, Options{}); err != nil || !slices.Equal(d.Warnings, want) {
			t.Errorf("%s %q: %q, %v; want %q", test.format, test.text, d.Warnings, err, want)
		}
	}
	if len(covered) != int(ambiguityCount) {
		t.Errorf("%d of %d ambiguities have a case", len(covered), ambiguityCount)
	}
}

func TestParse_WarnsOnceForEachAmbiguity(t *testing.T) {
	text := ""
	for i := range placesMax + 2 {
		text += strings.Repeat("A", i+1) + "=$x\n"
	}
	d, err := Parse([]byte(text), fileformat.Env, Options{})
	if err != nil || len(d.Warnings) != 1 || !strings.HasPrefix(d.Warnings[0], "lines 1, 2, 3, ") ||
		!strings.Contains(d.Warnings[0], " 100 and 2 more: ") {
		t.Errorf("%q, %v", d.Warnings, err)
	}
}

func TestEncodeNested_NamesEachGuessedType(t *testing.T) {
	text, warnings, err := EncodeNested(folderOf(values{
		"python": "3.10", "l/0": "80", "l/1": "text", "tls": "", "debug": "no", "op": "=", "ports/80/on": "true",
	}), fileformat.YAML)
	var got []string
	for _, warning := range warnings {
		got = append(got, warning[strings.Index(warning, `: "`)+2:])
	}
	want := []string{`"python"`, `"l/0", "ports/80/on"`, `"debug", "op"`, `"tls"`, `"ports/80", "ports/80/on"`}
	if diff := cmp.Diff(want, got); err != nil || diff != "" || !strings.Contains(string(text), `op: "="`) {
		t.Errorf("%v\n%s\n%s", err, diff, text)
	}
}
