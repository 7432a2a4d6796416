package local

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/kvorum/kvorum/internal/config"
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

func TestFollowVariables_PredictsTheNextStart(t *testing.T) {
	file := filepath.Join(t.TempDir(), "etcd.conf")
	write := func(text string) {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("ETCD_NAME=old\nETCD_NAME=m1\nETCD_DATA_DIR=/srv/m1\nKVORUM_HOST=10.0.0.1\n")
	env := []string{"LANG=C", "ETCD_NAME=m1", "ETCD_DATA_DIR=/srv/m1", "KVORUM_HOST=10.0.0.1"}
	next, overridden := followVariables(file, env), followVariables(file, env[:2])

	write("ETCD_NAME=m2\n")
	if got, err := next(); err != nil || !slices.Equal(got, []string{"LANG=C", "ETCD_DATA_DIR=" + unitDataDir(), "ETCD_NAME=m2"}) {
		t.Errorf("after a change: %q, %v", got, err)
	}
	if got, err := overridden(); err != nil || !slices.Equal(got, env[:2]) {
		t.Errorf("with another source: %q, %v", got, err)
	}
	write("ETCD_NAME=\xff\n")
	if _, err := next(); err == nil {
		t.Error("a file that systemd rejects is accepted")
	}
}

func TestJoin_CarriesTheSettingsAndKeepsTheTokenOutOfArguments(t *testing.T) {
	j := Join{Address: "10.0.0.1:2380", Token: "T"}
	j.Settings, _ = config.SelectEqualSettings(map[string]any{
		"quota-backend-bytes": float64(8 << 30), "backup-to": "s3://b?a=1&b=2", "auto-compaction-retention": "0",
	})
	for got, want := range map[string]string{
		j.Command(): `KVORUM_JOIN_TOKEN=T kvorum server --name "$(hostname)" --quota-backend-bytes=8589934592 '--backup-to=s3://b?a=1&b=2' ` +
			`--join 10.0.0.1:2380`,
		j.RejoinCommand(): "KVORUM_JOIN_TOKEN=T kvorum rejoin --join 10.0.0.1:2380",
		j.PackagedCommand(): `printf '%s\n' "ETCD_NAME=$(hostname)" "KVORUM_JOIN=10.0.0.1:2380" "KVORUM_JOIN_TOKEN=T" ` +
			`'ETCD_QUOTA_BACKEND_BYTES="8589934592"' 'ETCD_AUTO_COMPACTION_RETENTION="0"' 'KVORUM_BACKUP_TO="s3://b?a=1&b=2"' ` +
			`>>/etc/etcd/etcd.conf && systemctl enable kvorum && systemctl restart kvorum`,
	} {
		if got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
}
