//go:build process

package clients

import (
	"encoding/hex"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// testJSON compares the parser of the Java client with Go's, on random documents and on damaged copies of them.
func testJSON(t *testing.T, in installation) {
	random := rand.New(rand.NewPCG(testenv.Seed(t), 0))
	documents := []string{"", strings.Repeat("[", 100_000), strings.Repeat(`{"a":`, 100_000), `"` + strings.Repeat(`\n`, 500_000) + `"`}
	for range testenv.ByTier(2000, 2000, 100_000) {
		valid := randomDocument(random, 4)
		documents = append(documents, valid, damage(random, valid), damage(random, damage(random, valid)))
	}
	var input strings.Builder
	for _, document := range documents {
		input.WriteString(hex.EncodeToString([]byte(document)) + "\n")
	}
	cmd := commandIn(string(in), append(in.java(), "io.github.kvorum.JsonEcho")...)
	cmd.Stdin = strings.NewReader(input.String())
	results := cluster.Launch(t, cmd).Ends(0, "")

	// The JVM may print notices before the results.
	lines := strings.Split(strings.TrimSuffix(results, "\n"), "\n")
	if len(lines) < len(documents) {
		t.Fatalf("%d results for %d documents", len(lines), len(documents))
	}
	for i, got := range lines[len(lines)-len(documents):] {
		if want := parse(t, documents[i]); got != want {
			t.Fatalf("%.500q: got %.500s, want %.500s", documents[i], got, want)
		}
	}
}

// stringParts are valid within a string.
var stringParts = []string{
	"a", "u", " ", "{", "]", ",", ":", "/", "$1", "你", "👋", "\u2028", "\x7f",
	`\"`, `\\`, `\/`, `\b`, `\f`, `\n`, `\r`, `\t`, `\u0000`, `\u00e9`, `\uFFFD`, `\ud83d\uDC4B`, `\ud83d`, `\udc4b`,
}

func pick(random *rand.Rand, choices ...string) string { return choices[random.IntN(len(choices))] }

func randomDocument(random *rand.Rand, depth int) string {
	repeat := func(separator string, part func() string) string {
		parts := make([]string, random.IntN(5))
		for i := range parts {
			parts[i] = part()
		}
		return strings.Join(parts, separator)
	}
	space := func() string { return pick(random, "", "", "", " ", "\n", "\t\r") }
	text := func() string { return `"` + repeat("", func() string { return pick(random, stringParts...) }) + `"` }
	element := func() string { return randomDocument(random, depth-1) }
	var value string
	switch kind := random.IntN(3 + depth); {
	case kind == 0:
		value = pick(random, "true", "false", "null")
	case kind == 1:
		value = pick(random, "", "-") + pick(random, "0", "7", "9223372036854775808") + pick(random, "", ".50") + pick(random, "", "e3", "E-07", "e+999")
	case kind == 2:
		value = text()
	case kind%2 == 0:
		value = "[" + repeat(",", element) + space() + "]"
	default:
		value = "{" + repeat(",", func() string { return space() + text() + space() + ":" + element() }) + space() + "}"
	}
	return space() + value + space()
}

// damage truncates a document, or inserts, deletes or replaces a character.
func damage(random *rand.Rand, document string) string {
	runes := []rune(document)
	at := random.IntN(len(runes) + 1)
	if random.IntN(8) == 0 {
		return string(runes[:at])
	}
	inserted := pick(random, "", "", `"`, `\`, ",", ":", "[", "]", "{", "}", "0", "-", "+", ".", "e", "u", "g", " ", "\n", "\f", "\x00", "\ufeff", "１")
	return string(runes[:at]) + inserted + string(runes[min(at+random.IntN(2), len(runes)):])
}

// parse returns what testdata/JsonEcho.java must print.
func parse(t *testing.T, document string) string {
	if !json.Valid([]byte(document)) {
		return "invalid"
	}
	decoder := json.NewDecoder(strings.NewReader(document))
	decoder.UseNumber()
	var value any
	cluster.Must(t, decoder.Decode(&value))
	return canonical(value)
}

func canonical(value any) string {
	var parts []string
	switch v := value.(type) {
	case string:
		return fmt.Sprintf("'%x'", v)
	case []any:
		for _, element := range v {
			parts = append(parts, canonical(element))
		}
		return "[" + strings.Join(parts, ", ") + "]"
	case map[string]any:
		for _, name := range slices.Sorted(maps.Keys(v)) {
			parts = append(parts, canonical(name)+"="+canonical(v[name]))
		}
		return "{" + strings.Join(parts, ", ") + "}"
	case nil:
		return "null"
	}
	return fmt.Sprint(value)
}
