package certificate

import (
	"cmp"
	"crypto/x509"
	"slices"
	"time"
)

// ExpiresSoon is how long before the expiry of a certificate the warnings begin.
const ExpiresSoon = 21 * 24 * time.Hour

// RenewalDue returns when the warnings about a client certificate begin. For a short-lived one, that is the last quarter
// of its lifetime, since automatic renewal usually replaces it after two thirds.
func RenewalDue(cert *x509.Certificate) time.Time {
	return cert.NotAfter.Add(-min(ExpiresSoon, cert.NotAfter.Sub(cert.NotBefore)/4))
}

// InUse is a certificate with which clients are connected.
type InUse struct {
	Serial      string    `json:"serial"`
	User        string    `json:"user"`
	Expires     time.Time `json:"expires"`
	RenewalDue  time.Time `json:"renewal_due" doc:"When the warnings about its expiry begin."`
	Connections int       `json:"connections"`
	Host        string    `json:"host" doc:"The address of one of the clients."`
}

// UseOf describes one connection with a certificate.
func UseOf(cert *x509.Certificate, host string) InUse {
	return InUse{
		Serial: RevocationOf(cert).Serial, User: cert.Subject.CommonName,
		Expires: cert.NotAfter, RenewalDue: RenewalDue(cert), Connections: 1, Host: host,
	}
}

// Merge returns one entry for each certificate in the lists, sorted by expiry.
func Merge(lists ...[]InUse) []InUse {
	order := func(a, b InUse) int {
		return cmp.Or(a.Expires.Compare(b.Expires), cmp.Compare(a.User, b.User), cmp.Compare(a.Serial, b.Serial))
	}
	all := slices.Concat(lists...)
	slices.SortFunc(all, order)
	merged := []InUse{}
	for _, c := range all {
		if last := len(merged) - 1; last >= 0 && order(merged[last], c) == 0 {
			merged[last].Connections += c.Connections
			merged[last].Host = min(merged[last].Host, c.Host)
		} else {
			merged = append(merged, c)
		}
	}
	return merged
}

// Due returns the first certificates of a list whose renewal is due, one for each user, and at most limit.
func Due(sorted []InUse, now time.Time, limit int) (due []InUse) {
	for _, c := range sorted {
		if len(due) == limit || c.Expires.Sub(now) > ExpiresSoon {
			break
		}
		if !now.Before(c.RenewalDue) && !slices.ContainsFunc(due, func(d InUse) bool { return d.User == c.User }) {
			due = append(due, c)
		}
	}
	return due
}
