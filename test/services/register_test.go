package services

import (
	"testing"

	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestRegister_LeavesOtherKeysAlone(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		n := c.User()
		n.Run("put /mine value")
		if p := n.Start("register", "job", "--also=/mine=x"); p.ExitCode() != 1 {
			t.Errorf("exit code %d", p.ExitCode())
		}
		n.Want("GET folder?prefix=/mine", "", 200, `"value"`)
	})
}
