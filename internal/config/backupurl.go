package config

import (
	"errors"
	"fmt"
	"net/url"
	"path/filepath"
	"strings"
)

// This file lists the URL schemes of backup destinations. Help texts, the settings of a server and package
// archive derive from this list.

// A BackupScheme is a kind of backup destination.
type BackupScheme string

// DirectoryScheme is the scheme of a path or a file URL. The others are the text before "://".
const (
	DirectoryScheme BackupScheme = ""
	S3Scheme        BackupScheme = "s3"
)

// BackupURLs describes the destinations other than a directory. Package archive has a store for each.
var BackupURLs = []struct {
	Scheme  BackupScheme
	Form    string // the syntax of the URL, for help texts
	Service string // what the URL can refer to, for errors
}{
	{S3Scheme, "s3://BUCKET/PREFIX?endpoint=URL&region=REGION", "any S3-compatible service"},
}

// BackupURLForms returns the syntax of all supported URLs, for a help text.
func BackupURLForms() string {
	var forms []string
	for _, u := range BackupURLs {
		forms = append(forms, u.Form)
	}
	return strings.Join(forms, ", or ")
}

// BackupPath returns the directory that a file URL of this host refers to, and any other location unchanged.
func BackupPath(location string) string {
	u, err := url.Parse(location)
	if err != nil || !strings.HasPrefix(location, "file://") || strings.ContainsAny(location, "?#") {
		return location
	}
	isLocal := u.Host == "" || u.Host == "localhost"
	if !isLocal || u.Path == "" {
		return location
	}
	if filepath.VolumeName(u.Path[1:]) != "" { // file:///C:/backups
		return u.Path[1:]
	}
	return u.Path
}

// BackupSchemeOf returns the scheme of a location, or an error for a URL that is not supported. The error omits all but the
// scheme, because the rest may contain a password.
func BackupSchemeOf(location string) (BackupScheme, error) {
	location = BackupPath(location)
	scheme, _, isURL := strings.Cut(location, "://")
	if !isURL || strings.Contains(scheme, "/") || filepath.VolumeName(location) != "" {
		return DirectoryScheme, nil
	}
	if scheme == "file" {
		return "", errors.New("a file URL must have the form file:///ABSOLUTE/PATH, without a host, query or fragment")
	}
	remedy := "use the path of a directory"
	for _, u := range BackupURLs {
		if u.Scheme == BackupScheme(scheme) {
			return u.Scheme, nil
		}
		remedy += ", or " + u.Form + " for " + u.Service
	}
	return "", fmt.Errorf("%.40q is not a supported backup destination: %s", scheme+"://", remedy)
}

// CheckBackupURL returns an error unless a location is a directory or has a supported scheme.
func CheckBackupURL(location string) error {
	_, err := BackupSchemeOf(location)
	return err
}
