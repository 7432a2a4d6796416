package config

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestParse_RejectsUnmetSettingsOfNewMembers(t *testing.T) {
	const two = "--initial-cluster=default=http://127.0.0.1:1,b=http://127.0.0.1:2"
	for settings, rejected := range map[string]bool{
		"ETCD_PROXY=on":                      true,
		"--proxy=readonly " + two:            true,
		"ETCD_PROXY=on --proxy=off":          false,
		"ETCD_DISCOVERY=http://d/1":          true,
		"--discovery=":                       false,
		"--discovery=http://d/1 " + two:      false,
		"--discovery-fallback=proxy":         false,
		"--peers=127.0.0.1:1":                true,
		"ETCD_PEERS=127.0.0.1:1":             false,
		"--config=/etc/etcd.yml":             true,
		"ETCD_CONFIG=/etc/etcd.yml":          false,
		"--backup-to=gs://bucket/prod":       true,
		"KVORUM_BACKUP_TO=file://nas/mnt":    true,
		"ETCD_BACKUP_TO=gs://bucket/another": false,
	} {
		home := t.TempDir()
		var args []string
		env := []string{"XDG_STATE_HOME=" + home}
		for field := range strings.FieldsSeq(settings) {
			if field[0] == '-' {
				args = append(args, field)
			} else {
				env = append(env, field)
			}
		}
		s, _, err := Parse(args, env, "kvorum")
		if (err != nil) != rejected {
			t.Errorf("a new member with %s: %v", settings, err)
		}

		if err := os.MkdirAll(s.DataDir, 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(s.DataDir, "identity.json"), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		name, _, _ := strings.Cut(settings, "=")
		_, notes, err := Parse(args, env, "kvorum")
		if err != nil || rejected && !strings.Contains(fmt.Sprint(notes), name) {
			t.Errorf("an existing member with %s: %v, %v", settings, notes, err)
		}
	}
}
