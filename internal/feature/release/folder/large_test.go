package folder

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/kvorum/kvorum/internal/feature/release/fileformat"
)

// checkPieces compares the two ways to parse a document, and reports whether it could be parsed in pieces.
func checkPieces(t *testing.T, text []byte) bool {
	pieces := parseYAMLInPieces(text, 1)
	if pieces == nil || newBudget(text).measure(pieces, 0, 0) != nil {
		return false
	}
	root, err := chooseYAML(text, 0)
	if err != nil {
		t.Fatalf("%q is accepted only in pieces: %v", text, err)
	}
	whole, err := convertYAML(root, newBudget(text))
	if diff := cmp.Diff(whole, pieces, cmp.AllowUnexported(node{}, field{})); err != nil || diff != "" {
		t.Fatalf("%q: %v\n%s", text, err, diff)
	}
	return true
}

var cutSamples = map[string]bool{
	"# c\na:\n  b: |+\n    x\n\n  # c\n  c:\n  - 1\n  - 2\nd: {e: 1}\n": true,
	"---\nrevision: 1\nkeys:\n  a: b\r\n  c: d":                         true,
	"a:\n  plain\n  text\nb: 1\n":                                       true,
	"a: \"x\nb: y\"\n":                                                  false,
	"a: &x 1\nb: *x\n":                                                  false,
	"a: 1\na: 2\n":                                                      false,
	"a: 1\n---\nb: 2\n":                                                 false,
}

func TestParseYAMLInPieces_EqualsWhole(t *testing.T) {
	for text, want := range cutSamples {
		if got := checkPieces(t, []byte(text)); got != want {
			t.Errorf("%q: parsed in pieces: %t", text, got)
		}
	}
	r := rand.New(rand.NewPCG(1, 2))
	for range 100 {
		text, _ := Encode(random(r, 10), fileformat.YAML, "")
		checkPieces(t, text)
	}
}

func FuzzParseYAMLInPieces(f *testing.F) {
	for text := range cutSamples {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, text []byte) { checkPieces(t, text) })
}

func TestEncodeNested_JoinsBatches(t *testing.T) {
	want := values{"z": "last"}
	for i := range yamlBatchKeys + 100 {
		want[fmt.Sprintf("a/list/0/%d", i)] = "two\nlines\n\n"
		want[fmt.Sprintf("%s/k%d", strings.Repeat("long", 50), i)] = " x\ny"
	}
	for _, format := range []fileformat.Format{fileformat.YAML, fileformat.JSON} {
		text, _, err := EncodeNested(folderOf(want), format)
		if err != nil {
			t.Fatal(err)
		}
		got, err := Parse(text, format, Options{})
		if diff := cmp.Diff(want, valuesOf(got.Folder)); err != nil || diff != "" || len(got.lists) != 2 {
			t.Errorf("%s: %v, lists %v\n%.500s", format, err, got.lists, diff)
		}
		var indented bytes.Buffer
		if format == fileformat.JSON && (json.Indent(&indented, text, "", "  ") != nil || indented.String() != string(text)) {
			t.Errorf("the indentation is irregular: %.500s", cmp.Diff(indented.String(), string(text)))
		}
	}
}

func TestRejectDenseYAML_SparesStrings(t *testing.T) {
	dense := "[" + strings.Repeat("1,", 300_000) + "1]"
	for text, want := range map[string]bool{
		"a: 1\nb: @\n": true, "a: {b: [0, @]}": true,
		"a: '@'": false, "a: |\n  @\n": false, "a: x @": false, "a: 1 # @": false, "a: x\n  @": false,
		"a: 1\n<<: {a: @}": false, "a: 1\n---\nb: @": false,
		`a: ["@", b]`: false, `a: {"b":''}`: false, "a: [b: !!str '@']": false, "a: [b # @\n]": false,
		`a: ["", %`: true, "a: ['it''s\n]', it's, %": true, "a: [!!str <<, # ]\n%": true, `a: [{"b":"\""}, %`: true,
	} {
		expanded := strings.NewReplacer("@", dense, "%", dense[1:]).Replace(text)
		if err := rejectDenseYAML([]byte(expanded), 1); (err != nil) != want {
			t.Errorf("%q: %v", text, err)
		}
	}
}

func TestInListOrder(t *testing.T) {
	var want []string
	for i := range 12 {
		want = append(want, fmt.Sprintf("list/%d/a", i), fmt.Sprintf("list/%d/b", i))
	}
	want = append(want, "list2", "other/0", "other/1", "other/10", "other/11") // not a list, because 2 is missing
	for i := 3; i < 10; i++ {
		want = append(want, fmt.Sprint("other/", i))
	}
	if diff := cmp.Diff(want, InListOrder(slices.Sorted(slices.Values(want)))); diff != "" {
		t.Error(diff)
	}
}

func TestCheckSyntax(t *testing.T) {
	for _, test := range []struct{ key, value, want string }{
		{"a.yml", "a: !secret x\n---\n- b", ""},
		{"a.yml", "", ""},
		{"a.YAML", "a: 1\n b: 2", "line 2"},
		{"a.yaml", "a: 1\na: 2", "given twice"},
		{"a.json", "[1]", ""},
		{"a.json", "{\n\"a\": 1,\n}", "line 3"},
		{"a.toml", "a = ", "not TOML"},
	} {
		format, _ := SyntaxOf(test.key)
		if err := CheckSyntax([]byte(test.value), format); (err == nil) != (test.want == "") ||
			err != nil && !strings.Contains(err.Error(), test.want) {
			t.Errorf("%q: %v, want %q", test.value, err, test.want)
		}
	}
}
