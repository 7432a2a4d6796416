package host

import (
	"errors"
	"strings"
	"testing"
)

func TestExplainSandbox(t *testing.T) {
	t.Setenv("INVOCATION_ID", "1")
	t.Setenv("STATE_DIRECTORY", "/var/lib/kvorum")
	for text, want := range map[string]string{
		"open /home/ann/peer.crt: permission denied":                      "ProtectHome",
		"data directory /usr/local/kvorum is on a read-only file system":  "ReadWritePaths",
		"open /tmp/ca.crt: no such file or directory":                     "PrivateTmp",
		"open /etc/ssl/peer.key: permission denied":                       "",
		"open /srv/home/peer.crt: permission denied":                      "",
		"data directory /mnt/usr/kvorum is on a read-only file system: x": "",
	} {
		added := strings.TrimPrefix(ExplainSandbox(errors.New(text)).Error(), text)
		if (added == "") != (want == "") || !strings.Contains(added, want) {
			t.Errorf("%s: added %q", text, added)
		}
	}
	t.Setenv("INVOCATION_ID", "")
	if err := errors.New("open /home/a: permission denied"); ExplainSandbox(err) != err {
		t.Error("an error outside the unit is explained")
	}
}
