package shell

import (
	"os/exec"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
)

func TestQuote_SurvivesTheShell(t *testing.T) {
	if _, err := exec.LookPath("sh"); err != nil {
		testenv.Missing(t, "%v", err)
	}
	for _, word := range []string{"", "/var/lib/kvorum", "a b", "it's", `$HOME "x" \n`, "https://[::1]:2380", "~",
		"*", "größe"} {
		if got, err := exec.Command("sh", "-c", "printf %s. "+Quote(word)).Output(); err != nil ||
			string(got) != word+"." {
			t.Errorf("%q became %q: %v", word, got, err)
		}
	}
}
