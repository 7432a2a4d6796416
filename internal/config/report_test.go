package config

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestInspect_ReportsAllErrorsWithTheirPlaces(t *testing.T) {
	file := filepath.Join(t.TempDir(), "c.yaml")
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(os.WriteFile(file, []byte(`name: m1
heartbeat-interval: fast
election-timeout: 300
client-transport-security:
  cert-file: a.crt
dat-dir: /x
max-wals: 7
discovery-password: hunter2
`), 0o600))
	r, err := Inspect([]string{"--config-file", file, "--enable-v2=maybe"}, []string{"KVORUM_TLS_MAX_VERSION=1", "XDG_STATE_HOME=" + t.TempDir()}, "kvorum")
	must(err)
	got := strings.Join(r.Errors, "\n")
	for _, n := range r.Notes {
		got += "\n" + n.Text
	}
	want := `FILE:2: heartbeat-interval: invalid value "fast": must be a duration such as 100ms
invalid value "maybe" for flag -enable-v2: must be true or false
invalid value "1" for variable KVORUM_TLS_MAX_VERSION: must be TLS1.2 or TLS1.3; older versions are not secure
--election-timeout=300ms must be at least five times --heartbeat-interval=100ms, so that a late heartbeat does not cause an election (election-timeout: FILE:3, heartbeat-interval: FILE:2)
--cert-file and --key-file must be set together (cert-file: FILE:5)
FILE:6: dat-dir: unknown setting nearly matches data-dir: correct the name, or remove it
--max-wals has no effect: the log deletes files that it no longer needs (max-wals: FILE:7)`
	if diff := cmp.Diff(want, strings.ReplaceAll(got, file, "FILE")); diff != "" {
		t.Error(diff)
	}

	from := make(map[string]Effective)
	for _, s := range r.Settings {
		s.Live, s.Equal, s.Own = false, false, false
		from[s.Name] = s
	}
	for name, want := range map[string]Effective{
		"name":               {Value: "m1", Source: "file", From: file + ":1"},
		"discovery-password": {Value: "(hidden)", Source: "file", From: file + ":8"},
		"join-token":         {Value: "", Source: "default"},
		"tls-max-version":    {Value: "", Source: "environment", From: "KVORUM_TLS_MAX_VERSION"},
		"enable-v2":          {Value: true, Source: "flag", From: "--enable-v2"},
	} {
		if want.Name = name; from[name] != want {
			t.Errorf("got %+v, want %+v", from[name], want)
		}
	}
}

func TestSchema_IsPublished(t *testing.T) {
	want, err := Schema()
	if err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile("../../docs/config.schema.json"); err != nil || !bytes.Equal(got, want) {
		t.Errorf("docs/config.schema.json is not current (%v): run go run ./cmd/kvorum config schema > docs/config.schema.json", err)
	}
}
