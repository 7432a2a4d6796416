package folders

import (
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/feature/release/fileformat"
	"github.com/kvorum/kvorum/internal/feature/release/folder"
)

func TestHider_KeepsTheCauseOfASyntaxErrorButNoValue(t *testing.T) {
	for _, c := range []struct{ format, text, cause string }{
		{"yaml", "a: *7392", "put text that begins with * in quotes"},
		{"yaml", "a: &7392 [*7392]", "is inside the value"},
		{"yaml", "a: [7392", "',' or ']'"},
		{"yaml", "a: 7392\xff", "--encoding"},
		{"json", `{"a": x7392}`, "not JSON"},
		{"toml", "a = x7392", "not TOML"},
		{"toml", `a = "\u7392\7392"`, "not TOML"},
		{"env", `7392"7392`, "expected NAME=value"},
		{"env", `A="x"7392`, "after the closing quote"},
	} {
		_, err := folder.Parse([]byte(c.text), fileformat.Format(c.format), folder.Options{})
		if err = (hider{on: true}).syntaxError(err); err == nil || strings.Contains(err.Error(), "7392") || !strings.Contains(err.Error(), c.cause) {
			t.Errorf("%q: %v", c.text, err)
		}
	}
}

func TestHider_KeepsTheStepThatHasFailedOnAMachine(t *testing.T) {
	for text, want := range map[string]string{
		"":                                       "",
		"the health check failed: exit status 1": "the health check failed: exit status 1",
		"the reload of /etc/shop failed: exit status 2: 7392": "the reload of /etc/shop failed: exit status 2: (hidden)",
		"the health check failed: login 7392: exit status 1":  "the health check failed: (hidden)",
		`pool: "7392" is too large`:                           "(hidden)",
	} {
		hideError(&text)
		if text != want {
			t.Errorf("got %q, want %q", text, want)
		}
	}
}
