package host

import (
	"fmt"
	"os"
	"regexp"
)

// The restrictions of kvorum's systemd units. Each matches the text of the errors that it causes, because callers wrap
// or reword them.
var sandboxRules = []struct {
	path, symptom string // regular expressions
	cause         string
}{
	{
		`/(home|root|run/user)\b`, `permission denied|no such file|read-only`,
		"hides /home, /root and /run/user: choose another directory, or set ProtectHome=no",
	},
	{
		`/(usr|etc|boot)/`, `read-only`,
		"makes /usr, /etc and /boot read-only: choose another directory, or add it to ReadWritePaths=",
	},
	{
		`(/var)?/tmp/`, `no such file`,
		"has its own /tmp and /var/tmp: choose another directory, or set PrivateTmp=no",
	},
}

// InUnit reports whether this process is the server of one of kvorum's systemd units.
func InUnit() bool {
	return os.Getenv("INVOCATION_ID") != "" && os.Getenv("STATE_DIRECTORY") == "/var/lib/kvorum"
}

// ExplainSandbox adds the cause and the remedy to an error that the sandbox of the systemd unit may have caused. It
// returns other errors unchanged.
func ExplainSandbox(err error) error {
	if err == nil || !InUnit() {
		return err
	}
	for _, r := range sandboxRules {
		if regexp.MustCompile(`(?s)(^|[ "])` + r.path + `.*(` + r.symptom + `)`).MatchString(err.Error()) {
			return fmt.Errorf(`%w. The systemd unit %s with "systemctl edit"`, err, r.cause)
		}
	}
	return err
}
