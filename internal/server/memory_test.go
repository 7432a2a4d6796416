package server

import (
	"testing"

	"github.com/kvorum/kvorum/internal/config"
)

func TestWaitingBytes_MayBeSetToTheDefault(t *testing.T) {
	for flag, want := range map[string]bool{"--name=default": false, "--max-waiting-bytes=256MiB": true} {
		s, _, err := config.Parse([]string{flag}, nil, "kvorum")
		must(t, err)
		if got := setsWaitingBytes(s); got != want {
			t.Errorf("with %s, the limit counts as set: %v", flag, got)
		}
	}
}
