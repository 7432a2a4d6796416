package clientcmd

import (
	"strings"
	"testing"

	"github.com/kvorum/kvorum"
	"github.com/kvorum/kvorum/internal/cli/exit"
)

// Each command is typed as people do, and gets the right result or a message that names the remedy.
func TestMistakes(t *testing.T) {
	s, err := kvorum.Start(t.Context(), kvorum.Config{Temporary: true, Name: "m1"})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	<-s.Ready() // it has published its name
	t.Setenv("KVORUM_ENDPOINTS", s.ClientURLs()[0])
	for _, tt := range []struct{ line, stdin, want string }{
		{"delete a", "", "Did you mean del?"},
		{"set a b", "", "Did you mean put?"},
		{"get a --endpoint=x", "", "Did you mean --endpoints?"},
		{"get a --prefx", "", "Did you mean --prefix?"},
		{"lease grant 5m", "", "granted with TTL(300s)"},
		{"lease grant soon", "", "a duration such as 5m"},
		{"move-leader m1", "", "Leadership transferred"},
		{"move-leader m7", "", `no member has the ID or name "m7"`},
		{"user add ann", "secret\n", "add --interactive=false"},
		{"txn", "\xff\xfe\n\x00g\x00e\x00t\x00 \x00a\x00\n\x00\n\x00\n\x00", "SUCCESS"},
		{"txn", "\ufeffver(\"a\") = \"0\"\n\nput a b\n\n\n", "SUCCESS"},
		{"txn", "ver(\"a\") > \"0\"\n\nput a b\n\nget a\n", "SUCCESS"},
		{"txn", "ver(\"a\") > \"0\"\n\nput a b\n\nget a", "The input ends in the failure requests"},
		{"tree", "", `/`},
	} {
		_, stdout, stderr := runCommand("kvorum", tt.stdin, strings.Fields(tt.line)...)
		if !strings.Contains(stdout+stderr, tt.want) {
			t.Errorf("%s: no %q in\n%s%s", tt.line, tt.want, stdout, stderr)
		}
	}

	for _, line := range []string{"user add root:p", "user grant-role root root", "auth enable"} {
		if code, _, stderr := runCommand("kvorum", "", strings.Fields(line)...); code != 0 {
			t.Fatal(line, stderr)
		}
	}
	if code, _, stderr := runCommand("kvorum", "", "endpoint", "health"); code != int(exit.Error) || !strings.Contains(stderr, "add --user NAME") {
		t.Errorf("health without a user: %d, %s", code, stderr)
	}

	// A password is the first line of a file, however that was saved.
	for file, want := range map[string]string{
		"p": "b", "p\n": "b", "p\r\n\r\n": "b", "\ufeffp\r\n": "b",
		"\xff\xfep\x00\n\x00": "not valid UTF-8", "\n": "no password",
	} {
		if _, stdout, stderr := runCommand("kvorum", file, "get", "a", "--user=root"); !strings.Contains(stdout+stderr, want) {
			t.Errorf("the password %q: no %q in\n%s%s", file, want, stdout, stderr)
		}
	}
}
