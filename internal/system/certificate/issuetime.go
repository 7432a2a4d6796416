package certificate

import (
	"crypto/x509"
	"net/url"
	"strconv"
	"strings"
	"time"
)

// issuedPrefix begins the URN by which a client certificate states when it was issued, in milliseconds since 1970.
// NotBefore cannot tell that, because it is backdated.
const issuedPrefix = "kvorum:issued:"

func issueTimeURI(now time.Time) *url.URL {
	return &url.URL{Scheme: "urn", Opaque: issuedPrefix + strconv.FormatInt(now.UnixMilli(), 10)}
}

// IssueTime returns when a certificate was issued. If it does not state that, the result is the start of its validity.
func IssueTime(cert *x509.Certificate) time.Time {
	for _, uri := range cert.URIs {
		text, ok := strings.CutPrefix(uri.Opaque, issuedPrefix)
		if millis, err := strconv.ParseInt(text, 10, 64); ok && err == nil && uri.Scheme == "urn" {
			return time.UnixMilli(millis)
		}
	}
	return cert.NotBefore
}
