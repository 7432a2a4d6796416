package kvorumtest_test

import (
	"bytes"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/cli/clientcmd"
	"github.com/kvorum/kvorum/kvorumtest"
)

func TestCommands_ExplainQuotasAndSuspensions(t *testing.T) {
	t.Parallel()
	url := kvorumtest.Start(t, 1, "--bcrypt-cost=4", "--enable-v2=true").Endpoints()[0]
	for _, line := range []string{
		"quota set /app/ --keys 1", "quota set /q/ --keys 1", "put /app/a 1", "user add root:p", "user add alice:p",
		"role add app", "role grant-permission app readwrite /app/ --prefix", "user grant-role alice app", "auth enable",
	} {
		command(t, url, line)
	}
	for _, step := range []struct {
		user, line string
		code       int
		text       string
	}{
		{"alice", "put /app/b 1", 1, "that of its prefix"},
		{"root", "quota set /q/ --keys 0", 0, "Quota deleted"},
		{"root", "slow", 128, "status --slow"},
		{"root", "user suspend alice", 0, "suspended"},
		{"root", "auth can alice write /app/b", 1, "no: the user is suspended"},
		{"root", "auth can alice write /app/b -w json", 1, `"suspended":true`},
		{"root", "user get alice", 0, "Roles: app\nSuspended: true"},
		{"root", "user get alice --detail", 0, "Suspended: true"},
		{"alice", "get /app/a", 10, "suspended"},
		{"alice", "quota list", 10, "suspended"},
		{"alice", "ls /app", 10, ""},
		{"root", "user resume alice", 0, "resumed"},
		{"alice", "auth can alice write /app/b", 0, "yes, by role app"},
	} {
		var out bytes.Buffer
		root := clientcmd.New("kvorum")
		root.SetOut(&out)
		root.SetErr(&out)
		root.SetArgs(append(strings.Fields(step.line),
			"--dial-timeout=1m", "--command-timeout=1m", "--endpoints="+url, "--user="+step.user+":p"))
		if code := clientcmd.Run(t.Context(), root); code != step.code || !strings.Contains(out.String(), step.text) {
			t.Errorf("%s: exit code %d, want %d and %q:\n%s", step.line, code, step.code, step.text, &out)
		}
	}
}
