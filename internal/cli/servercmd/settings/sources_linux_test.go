package settings

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

func TestConfigCommand_ReadsPipes(t *testing.T) {
	t.Setenv("XDG_STATE_HOME", t.TempDir())
	for _, tt := range []struct {
		args, content, want string
		fails               bool
	}{
		{"check PIPE", "election-timeout: soon", "election-timeout: invalid value", true},
		{"check --name=m1 --config-file PIPE", "election-timeout: soon", "election-timeout: invalid value", true},
		{"check PIPE", "ETCD_ELECTION_TIMEOUT=soon", "ETCD_ELECTION_TIMEOUT", true},
		{"check PIPE", "initial-root-pasword-file: p", "nearly matches initial-root-password-file", true},
		{"check PIPE", "", "empty pipe", true},
		{"check ", "", "the file name is empty", true},
		{"check PIPE", "data-dir: ~/data", "is used literally", false},
		{"check PIPE --wal-dir=~/log", "name: m1", "is used literally", false},
		{"show PIPE -w json", "name: piped", `"value":"piped"`, false},
	} {
		r, w, err := os.Pipe()
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprint(w, tt.content)
		w.Close()
		var out strings.Builder
		cmd := Command(nil)
		cmd.SetArgs(strings.Split(strings.ReplaceAll(tt.args, "PIPE", fmt.Sprint("/dev/fd/", r.Fd())), " "))
		cmd.SetOut(&out)
		cmd.SetErr(&out)
		if err := cmd.ExecuteContext(t.Context()); (err != nil) != tt.fails || !strings.Contains(out.String(), tt.want) {
			t.Errorf("%s with %q: %v, and not %q in:\n%s", tt.args, tt.content, err, tt.want, &out)
		}
		r.Close()
	}
}
