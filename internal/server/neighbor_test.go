package server

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/server/bootstrap"
)

func TestPrepare_RefusesToBootstrapBesideAStoppedMember(t *testing.T) {
	home := t.TempDir()
	t.Chdir(home)
	expect := func(called, flags string, refused bool) {
		t.Helper()
		s, _, err := config.Parse(strings.Fields(flags), []string{"XDG_STATE_HOME=" + home}, called)
		if err != nil {
			t.Fatal(err)
		}
		p := preparation{settings: s}
		if got := fmt.Sprint(p.prepare(new(metric.Registry), discardLog)); strings.Contains(got, "a stopped member has data") != refused {
			t.Errorf("%s %s: %s", called, flags, got)
		}
	}
	var members []*bootstrap.DataDir
	for _, dir := range []string{filepath.Join(home, "kvorum", "default"), "default.etcd"} {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		d, err := bootstrap.OpenDataDir(dir)
		if err == nil {
			err = d.SaveIdentity(bootstrap.NewIdentity())
		}
		if err != nil {
			t.Fatal(err)
		}
		members = append(members, d)
	}
	expect("kvorum", "--name=m1", false) // the other member is running

	for _, d := range members {
		if err := d.Close(); err != nil {
			t.Fatal(err)
		}
	}
	expect("kvorum", "--name=m1", true)
	expect("kvorum", "--name=m1 --data-dir=", true)
	expect("kvorum", "", false)
	expect("kvorum", "--name=m1 --data-dir="+filepath.Join(home, "kvorum", "m1"), false)
	expect("kvorum", "--name=m1 --join=127.0.0.1:1", false)
	expect("etcd", "--name=m1", false)
}
