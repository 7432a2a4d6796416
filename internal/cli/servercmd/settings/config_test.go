package settings

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestConfigCommand(t *testing.T) {
	t.Setenv("KVORUM_DATA_DIR", "/data")
	file := filepath.Join(t.TempDir(), "c.yaml")
	if err := os.WriteFile(file, []byte("log-level: loud\nname: m1"), 0o600); err != nil {
		t.Fatal(err)
	}
	variables := filepath.Join(t.TempDir(), "etcd.conf")
	if err := os.WriteFile(variables, []byte("# [Member]\nETCD_NAME=\"m3\"\nETCD_LOG_LEVEL='loud'\n#ETCD_WAL_DIR=x\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		args, want string
		fails      bool
	}{
		{"check FILE", "error:   FILE:1: log-level: invalid value", true},
		{"check FILE --log-level=info", "The configuration is valid.", false},
		{"check FILE -w json", `{"errors":["FILE:1: log-level:`, true},
		{"show FILE --log-level info -w=json", `{"name":"data-dir","value":"/data","source":"environment","from":"KVORUM_DATA_DIR"}`, false},
		{"show --name m2", "flag --name", false},
		{"show -w yaml", "", true},
		{"check VARIABLES", `error:   invalid value "loud" for variable ETCD_LOG_LEVEL`, true},
		{"show VARIABLES --log-level=info -w json", `"name":"name","value":"m3","source":"environment","from":"ETCD_NAME"},{"name":"data-dir","value":"/`, false},
		{"check --backup-to=s3://b?endpoint=127.0.0.1:1", "error:   automatic backups: the endpoint", true},
		{"check --log-outputs=FILE/log", "warning: on this machine: --log-outputs: open FILE/log: not a directory", false},
		{"check --help", "Usage:", false},
		{"check --name=m4 --data-dir=none --initial-cluster=m1=http://10.0.0.1:2380", "error:   --name=m4 is not in --initial-cluster", true},
		{"check --join-token=kvj1_x --data-dir=none", "error:   --join-token requires --join", true},
	} {
		var out bytes.Buffer
		cmd := Command(nil)
		cmd.SetArgs(strings.Fields(strings.NewReplacer("FILE", file, "VARIABLES", variables).Replace(tt.args)))
		cmd.SetOut(&out)
		cmd.SetErr(&bytes.Buffer{})
		cmd.SetContext(t.Context())
		if err := cmd.Execute(); (err != nil) != tt.fails {
			t.Errorf("%s: %v", tt.args, err)
		}
		if want := strings.ReplaceAll(tt.want, "FILE", file); !strings.Contains(out.String(), want) {
			t.Errorf("%s: got %s, want %s", tt.args, out.String(), want)
		}
	}
}
