//go:build process && unix

package keys

import (
	"path/filepath"
	"testing"

	"github.com/kvorum/kvorum/test/internal/cluster"
)

// The backup has the whole store, so its folder of that name belongs to someone else.
func TestRestorePrefix_RefusesABackupBehindANamespace(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{})
	member, snapshot := c.User(), filepath.Join(c.TempDir(), "state.db")
	member.RunAll("put /config/a outside", "put /shop/config/a saved", "snapshot save "+snapshot, "put /shop/config/a changed")

	shop := member.ViaProxy("/shop")
	shop.Exits(1, "Connect to a member", "restore-prefix /config/ --backup "+snapshot)
	shop.Exits(0, "changed", "get /config/a")

	member.ViaProxy("").Run("restore-prefix /shop/config/ --backup " + snapshot)
	shop.Exits(0, "saved", "get /config/a")
}
