// Package backupurl lists the URL schemes of backup destinations. Help texts, the settings of a server and package
// archive derive from this list.
package backupurl

import (
	"errors"
	"fmt"
	"net/url"
	"path/filepath"
	"strings"
)

// A Scheme is a kind of backup destination.
type Scheme string

// Directory is the scheme of a path or a file URL. The others are the text before "://".
const (
	Directory Scheme = ""
	S3        Scheme = "s3"
)

// URLs describes the destinations other than a directory. Package archive has a store for each.
var URLs = []struct {
	Scheme  Scheme
	Form    string // the syntax of the URL, for help texts
	Service string // what the URL can refer to, for errors
}{
	{S3, "s3://BUCKET/PREFIX?endpoint=URL&region=REGION", "any S3-compatible service"},
}

// Forms returns the syntax of all supported URLs, for a help text.
func Forms() string {
	var forms []string
	for _, u := range URLs {
		forms = append(forms, u.Form)
	}
	return strings.Join(forms, ", or ")
}

// Path returns the directory that a file URL of this host refers to, and any other location unchanged.
func Path(location string) string {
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

// SchemeOf returns the scheme of a location, or an error for a URL that is not supported. The error omits all but the
// scheme, because the rest may contain a password.
func SchemeOf(location string) (Scheme, error) {
	location = Path(location)
	scheme, _, isURL := strings.Cut(location, "://")
	if !isURL || strings.Contains(scheme, "/") || filepath.VolumeName(location) != "" {
		return Directory, nil
	}
	if scheme == "file" {
		return "", errors.New("a file URL must have the form file:///ABSOLUTE/PATH, without a host, query or fragment")
	}
	remedy := "use the path of a directory"
	for _, u := range URLs {
		if u.Scheme == Scheme(scheme) {
			return u.Scheme, nil
		}
		remedy += ", or " + u.Form + " for " + u.Service
	}
	return "", fmt.Errorf("%.40q is not a supported backup destination: %s", scheme+"://", remedy)
}

// Check returns the error of SchemeOf.
func Check(location string) error {
	_, err := SchemeOf(location)
	return err
}
