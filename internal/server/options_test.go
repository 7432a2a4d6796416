package server

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/config"
)

func TestDefaultQuota_IsInTheHelp(t *testing.T) {
	want := fmt.Sprintf("0 means %dGiB", config.DefaultQuotaBytes>>30)
	if !slices.ContainsFunc(config.Flags(), func(f config.Flag) bool {
		return f.Name == "quota-backend-bytes" && strings.Contains(f.Help, want)
	}) {
		t.Errorf("the help of --quota-backend-bytes does not say %q", want)
	}
}
