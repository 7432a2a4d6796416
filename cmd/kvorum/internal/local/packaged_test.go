package local

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/kvorum/kvorum/config"
)

// Commands on the machine of a packaged server use the data directory of the service, unless they are given another one.
func TestServiceEnv_IsThatOfTheService(t *testing.T) {
	file := filepath.Join(t.TempDir(), "etcd.conf")
	if err := os.WriteFile(file, []byte("ETCD_DATA_DIR = /srv/m1\nKVORUM_BACKUP_TO=/mnt\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		file, own, want string
	}{
		{"missing", "", packagedDataDir},
		{file, "", "/srv/m1"},
		{file, "ETCD_DATA_DIR=/own", "/own"},
		{file, "KVORUM_DATA_DIR=/own", "/own"},
	} {
		s, _, err := config.Parse(nil, serviceEnv(tt.file, []string{tt.own}), "kvorum")
		if err != nil || s.DataDir != tt.want {
			t.Errorf("%+v: %s, %v", tt, s.DataDir, err)
		}
	}
}
