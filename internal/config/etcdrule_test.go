package config

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/system/datadir"
)

// inDirectoryWith changes to a new directory with files, given by their names and contents.
func inDirectoryWith(t *testing.T, files map[string]string) {
	t.Chdir(t.TempDir())
	for name, content := range files {
		if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

func TestParse_StopsASwapWithOtherSettingsThanEtcdHad(t *testing.T) {
	inDirectoryWith(t, map[string]string{
		"swap.yaml": "name: m1\ndata-dir: data", "data/member/snap/db": "x",
		"named.yaml": "name: m1", "m1.etcd/member/snap/db": "x",
		"new.yaml": "data-dir: new", "used/" + datadir.Identity: "x",
	})
	for _, c := range []struct{ args, env, remove string }{
		{"swap.yaml", "ETCD_NAME=host ETCD_DATA_DIR=default", "ETCD_DATA_DIR, ETCD_NAME"},
		{"swap.yaml", "ETCD_NAME=m1 ETCD_QUOTA_BACKEND_BYTES=5000000", "ETCD_QUOTA_BACKEND_BYTES"},
		{"swap.yaml --name=host", "", "--name"},
		{"swap.yaml --experimental-initial-corrupt-check", "", "--experimental-initial-corrupt-check"},
		{"named.yaml", "ETCD_DATA_DIR=default", "ETCD_DATA_DIR"},
		{"swap.yaml", "ETCD_NAME=m1 ETCD_DATA_DIR=data", ""},
		{"swap.yaml --hold-format", "ETCD_NAME=m1 KVORUM_LOG_LEVEL=debug", ""},
		{"swap.yaml", "ETCD_DATA_DIR=used", ""},
		{"new.yaml", "ETCD_DATA_DIR=default", ""},
	} {
		_, notes, err := Parse(strings.Fields("--config-file "+c.args), strings.Fields(c.env), "etcd")
		remove := ""
		for _, n := range notes {
			if n.Level == slog.LevelError {
				_, remove, _ = strings.Cut(n.Text, "Remove ")
				remove, _, _ = strings.Cut(remove, " from")
			}
		}
		if err != nil || remove != c.remove {
			t.Errorf("%+v: %v, %v", c, notes, err)
		}
	}
}

func TestParse_FileOverridesTheUnusedDirectoryOfTheUnit(t *testing.T) {
	inDirectoryWith(t, map[string]string{"with.yaml": "data-dir: own", "without.yaml": "name: m1", "old/kvorum/default/x": ""})
	for _, c := range []struct{ file, state, variable, want string }{
		{"with.yaml", "kvorum", "kvorum/default", "own"},
		{"with.yaml", "kvorum", "kvorum/witness", "own"},
		{"without.yaml", "kvorum", "kvorum/default", "kvorum/default"},
		{"with.yaml", "kvorum", "kvorum/chosen", "kvorum/chosen"},
		{"with.yaml", "", "kvorum/default", "kvorum/default"},
		{"with.yaml", "old/kvorum", "old/kvorum/default", "old/kvorum/default"},
	} {
		s, _, err := Parse(nil, []string{"ETCD_CONFIG_FILE=" + c.file, "STATE_DIRECTORY=" + c.state, "ETCD_DATA_DIR=" + c.variable}, "kvorum")
		if err != nil || s.DataDir != c.want {
			t.Errorf("%+v: %s, %v", c, s.DataDir, err)
		}
	}
}

func TestParse_AcceptsFilesOnWhichEtcdStarts(t *testing.T) {
	for _, file := range []string{
		"listen-client-urls: http://127.0.0.1:3379",
		"listen-peer-urls: https://127.0.0.1:2380\npeer-transport-security: {auto-tls: true, client-cert-auth: true}",
	} {
		inDirectoryWith(t, map[string]string{"etcd.yaml": file})
		s, _, err := Parse([]string{"--config-file=etcd.yaml"}, nil, "etcd")
		if err != nil || s.PeerTLS.ClientCertAuth || s.AdvertiseClientURLs[0].Host != "localhost:2379" {
			t.Errorf("%q: %v, %+v, %v", file, s.AdvertiseClientURLs, s.PeerTLS, err)
		}
	}
}
