package config

import (
	"strings"
	"testing"
)

func TestReplica_RejectsSettingsThatGiveAVote(t *testing.T) {
	for flag, want := range map[string]string{
		"--spare=10m":               "never becomes a voter",
		"--force-new-cluster":       "kvorum recover",
		"--replica-max-staleness=0": "replica-max-staleness",
	} {
		_, _, err := Parse([]string{"--replica", "--data-dir=" + t.TempDir(), flag}, nil, "kvorum")
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", flag, err, want)
		}
	}
	_, _, err := ParseWitness([]string{"--replica", "--data-dir=" + t.TempDir()}, nil, "kvorum")
	if err == nil || !strings.Contains(err.Error(), "cannot be a read replica") {
		t.Errorf("a witness: %v", err)
	}
}
