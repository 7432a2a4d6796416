// Package backupurl decides whether the location of backups is a directory or a bucket. The settings of a server and
// package archive share this rule.
package backupurl

import (
	"fmt"
	"path/filepath"
	"strings"
)

// S3 is the prefix of a bucket's location.
const S3 = "s3://"

// Check returns an error for a URL that is not that of an S3 bucket. Its text omits all but the scheme, because the
// rest may contain a password.
func Check(location string) error {
	scheme, _, isURL := strings.Cut(location, "://")
	if !isURL || strings.Contains(scheme, "/") || filepath.VolumeName(location) != "" || scheme+"://" == S3 {
		return nil
	}
	return fmt.Errorf("%.40q is not a supported backup destination: use the path of a directory, or "+
		"s3://BUCKET/PREFIX?endpoint=URL for any S3-compatible service", scheme+"://")
}
