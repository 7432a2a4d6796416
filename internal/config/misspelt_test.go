package config

import (
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestParse_StopsANewMemberWithAMisspeltName(t *testing.T) {
	for setting, stops := range map[string]bool{
		"initial-root-pasword-file: p":             true,
		"initial_root_password_file: p":            true,
		"initial-root-password: p":                 true,
		"dataDir: d":                               true,
		"client-transport-securty: {cert-file: c}": true,
		"client-transport-security: {cert-fil: c}": true,
		"backup: {initial-root-password-file: p}":  true,
		"KVORUM_INITIAL_ROOT_PASWORD_FILE=p":       true,
		"KVORUM_JION=m1":                           true,
		"ETCD_DATADIR=d":                           true,
		"--config-file=":                           true,
		"--initial-root-password-file=":            true,
		"owner: operations":                        false,
		"peer-transport-security: {ca-file: c}":    false,
		"KVORUM_URL=u":                             false,
		"KVORUM_JOB=1":                             false,
		"KVORUM_PEERS_SERVICE_HOST=10.0.0.1":       false,
		"ETCD_METRICS_PORT=tcp://10.0.0.1:2381":    false,
		"ETCD_CLIENT_PORT_2379_TCP_ADDR=10.0.0.1":  false,
		"ETCD_HOSTS=a,b":                           false,
		"ETCD_ENDPOINTS=a,b":                       false,
		"ETCD_CACERT=c":                            false,
	} {
		dir := t.TempDir()
		args, env := []string{"--data-dir=" + dir}, []string{}
		switch file := filepath.Join(t.TempDir(), "c.yaml"); {
		case setting[0] == '-':
			args = append(args, setting)
		case strings.Contains(setting, "="):
			env = append(env, setting)
		default:
			args = append(args, "--config-file="+file)
			if err := os.WriteFile(file, []byte(setting), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		check := func(member, called string, want bool) *Server {
			s, notes, err := Parse(args, env, called)
			if got := slices.ContainsFunc(notes, func(n Note) bool { return n.Level == slog.LevelError }); got != want || err != nil {
				t.Errorf("%s, called %s, with %s: %v, %v", member, called, setting, notes, err)
			}
			return s
		}
		check("a new member", "kvorum", stops)
		check("a new member", "etcd", false)

		if err := os.WriteFile(filepath.Join(dir, "identity.json"), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		if got := check("a member with data", "kvorum", false).Misspelt(); (len(got) == 1) != (stops && setting[0] != '-') {
			t.Errorf("with %s, the misspelt names are %q", setting, got)
		}
	}
}
