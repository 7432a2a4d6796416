package config

import (
	"strings"
	"testing"
)

func TestCheck(t *testing.T) {
	for location, valid := range map[string]bool{
		"/mnt/backups":                true,
		"backups:2026":                true,
		"./gs://bucket":               true,
		"gs:/bucket":                  true,
		"s3://b/p?endpoint=http://s3": true,
		"gs://bucket/prod":            false,
		"file:///mnt/backups":         true,
		"file://localhost/mnt":        true,
		"file://mnt/backups":          false,
		"file:///mnt?a":               false,
		"file://":                     false,
		"S3://bucket":                 false,
		`"s3://bucket"`:               false,
		"sftp://me:secret@host/dir":   false,
	} {
		if err := CheckBackupURL(location); (err == nil) != valid || err != nil && strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: %v", location, err)
		}
	}
}

func FuzzCheck(f *testing.F) {
	f.Add("gs://bucket/prod")
	f.Fuzz(func(t *testing.T, location string) {
		if path := BackupPath("file://" + location); path == "" {
			t.Error("a file URL has an empty path")
		}
		if err := CheckBackupURL("./" + location); err != nil {
			t.Errorf("a relative path is rejected: %v", err)
		}
	})
}
