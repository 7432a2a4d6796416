//go:build process

package api

import (
	"testing"

	"github.com/kvorum/kvorum/internal/testenv/process"
)

// init lets TestGolden run against the etcd that the test flag -server names.
func init() {
	newOwnTarget := newGoldenTarget
	newGoldenTarget = func(t *testing.T) target {
		if !process.Reference() {
			return newOwnTarget(t)
		}
		etcd := process.Start(t, process.Options{})
		return target{url: etcd.ClientURL(), conn: etcd.Dial(t)}
	}
}
