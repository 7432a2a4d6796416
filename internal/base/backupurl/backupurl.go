// Package backupurl lists the URL schemes of backup destinations. Help texts, the settings of a server and package
// archive derive from this list.
package backupurl

import (
	"fmt"
	"path/filepath"
	"strings"
)

// A Scheme is a kind of backup destination.
type Scheme string

// Directory is the scheme of a location that is not a URL. The others are the text before "://".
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

// SchemeOf returns the scheme of a location, or an error for a URL that is not supported. The error omits all but the
// scheme, because the rest may contain a password.
func SchemeOf(location string) (Scheme, error) {
	scheme, _, isURL := strings.Cut(location, "://")
	if !isURL || strings.Contains(scheme, "/") || filepath.VolumeName(location) != "" {
		return Directory, nil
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
