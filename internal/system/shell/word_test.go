package shell

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
)

func TestWord_SurvivesPasting(t *testing.T) {
	testenv.Full(t)
	if _, err := exec.LookPath("bash"); err != nil {
		testenv.Missing(t, "%v", err)
	}
	for _, key := range []string{"", "/a b/", "/$prod/", "`echo x`", `it's "a\b"!`, "配置/", "a\n\x1b[2K'\\1\xff"} {
		word := Word(key)
		got, err := exec.Command("bash", "-c", "printf %s "+word).Output()
		if err != nil || string(got) != key || strings.ContainsAny(word, "\n\x1b") {
			t.Errorf("%q is printed as %q and read as %q: %v", key, word, got, err)
		}
	}
}
