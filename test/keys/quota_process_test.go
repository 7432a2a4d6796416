//go:build process && unix

package keys

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestQuota_HoldsAfterRestoreAndPromotion(t *testing.T) {
	testenv.Full(t)
	backups, dir := t.TempDir(), t.TempDir()
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Flags: []string{"--enable-v2=true", "--backup-to=" + backups}})
	addTeam(t, c)
	root, source := c.Admin(), c.Members[0]
	for _, line := range []string{
		"quota set /shop/ --keys 1", "put /shop/a 1", "quota set --for-user root --leases 1", "user suspend ann",
		"backup now " + backups, "snapshot save " + filepath.Join(dir, "db"),
	} {
		root.Run(line)
	}
	holds := func(name string, s cluster.User) {
		etcd, ctx := s.Etcd(), t.Context()
		_, err := etcd.Put(ctx, "/shop/b", "1")
		requireError(t, name, err, noSpace)
		_, errOverwrite := etcd.Put(ctx, "/shop/a", "2")
		if _, err = etcd.Grant(ctx, 600); err != nil || errOverwrite != nil {
			t.Error(name, err, errOverwrite)
		}
		_, err = etcd.Grant(ctx, 600)
		requireError(t, name, err, "quota of leases")
		_, err = etcd.Authenticate(ctx, "ann", cluster.Password)
		requireError(t, name, err, "suspended")
	}
	serve := func(name string, flags ...string) cluster.User {
		m := c.Add(name, flags...)
		m.Start()
		return m.User().As("root")
	}

	follower := serve("standby", "--follow="+source.URL, "--follow-user=root", "--follow-password=pw")
	wait.For(t, "the follower", func() bool {
		_, out, _ := follower.Try("quota list")
		return strings.Contains(out, "/shop/")
	})
	follower.Run("follow promote")
	holds("promoted", follower)

	for name, line := range map[string]string{
		"backup": "restore " + backups, "snapshot": "snapshot restore " + filepath.Join(dir, "db"),
	} {
		root.As("").Run(line, "--data-dir", filepath.Join(dir, name))
		holds(name, serve(name, "--data-dir="+filepath.Join(dir, name)))
	}
}
