//go:build process

package compat

import (
	"os"
	"testing"
)

func TestMain(m *testing.M) {
	if os.Getenv(envSelf) != "" {
		os.Exit(beEtcdctl())
	}
	m.Run()
}
