package config

import (
	"fmt"
	"strings"
	"testing"
)

func TestReports_HidePasswordsInURLs(t *testing.T) {
	before, after := new(Server), new(Server)
	after.Backup.To = "s3://bucket/prod?endpoint=https://ann:hunter2@s3.example.com"
	for name, report := range map[string]any{"Dump": after.Dump(), "Changes": Changes(before, after), "Effective": after.Effective()} {
		if text := fmt.Sprint(report); strings.Contains(text, "hunter2") || !strings.Contains(text, "s3.example.com") {
			t.Errorf("%s must show the endpoint without its password: %s", name, text)
		}
	}
}
