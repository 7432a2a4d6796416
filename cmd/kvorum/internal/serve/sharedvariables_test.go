package serve

import (
	"runtime"
	"strings"
	"testing"

	"github.com/kvorum/kvorum"
)

// The scripts of test/promises run members that obey the variables.
func TestSharedVariables_NeverBootstrapOrExposeByMistake(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux has more than one loopback address")
	}
	local := t.TempDir() // of a member whose recorded address is on 127.0.0.1
	s, err := kvorum.Start(t.Context(), kvorum.Config{DataDir: local})
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}

	const ignored, obeyed = "ignored", "obeyed"
	for _, tt := range []struct{ dir, env, want string }{
		{t.TempDir(), "ETCD_HOST=127.0.0.7", ignored},
		{t.TempDir(), "ETCD_JOIN=127.0.0.7:2380", obeyed},
		{t.TempDir(), "ETCD_JOIN=127.0.0.7:2380 ETCD_JOIN_TOKEN=kvj1_x", obeyed},
		{t.TempDir(), "ETCD_HOST=etcd ETCD_JOIN=yes", ignored},
		{t.TempDir(), "ETCD_JOIN=yes", ignored},
		{t.TempDir(), "ETCD_HOST=127.0.0.1", ignored},
		{t.TempDir(), "ETCD_HOST=192.0.2.7", ignored}, // not an address of this machine
		{local, "ETCD_HOST=127.0.0.7", ignored},
		{local, "ETCD_JOIN=127.0.0.7:2380", ignored},
	} {
		var v sharedVariables
		settings, _, err := v.parse([]string{"--data-dir=" + tt.dir}, strings.Fields(tt.env), "kvorum")
		got := ignored
		if err != nil {
			got = err.Error()
		} else if settings.Host != "" || len(settings.Join) > 0 {
			got = obeyed
		}
		if got != tt.want {
			t.Errorf("%s, with data %t: %s, want %s", tt.env, tt.dir == local, got, tt.want)
		}
	}
}
