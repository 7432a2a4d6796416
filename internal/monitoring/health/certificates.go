package health

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/kvorum/kvorum/internal/system/certificate"
)

// certificateLevel returns how urgent it is to renew the certificate of a member, or "" if there is no need.
func (m *Member) certificateLevel(now time.Time) string {
	switch left := m.Certificate.Sub(now); {
	case m.Certificate.IsZero() || left >= certificate.ExpiresSoon:
		return ""
	case left < 0:
		return Bad
	case left < 24*time.Hour:
		return Warn
	}
	return Soon
}

// aboutCertificates returns what to do about certificates that expire soon, those of CAs included.
func aboutCertificates(c *Cluster, now time.Time) (all []Todo) {
	for _, m := range c.Members {
		left, level := m.Certificate.Sub(now), m.certificateLevel(now)
		if level == "" {
			continue
		}
		subject := "The certificate of " + m.label()
		t := Todo{ID: "certificate-expires", Level: level}
		t.Text = "Replace the files of --cert-file and --key-file, or of --peer-cert-file and --peer-key-file."
		if f := m.Machine; f != nil && f.CertificateIsCA {
			subject = "A CA certificate of " + m.label()
			t.Text = fmt.Sprintf("All certificates that it has signed become invalid with it. Renew it in %s, "+
				"and wherever clients and other members trust it.", f.CertificateFile)
		} else if f != nil && f.CertificateFile != "" {
			t.Text = fmt.Sprintf("Replace %s and its key.", f.CertificateFile)
		}
		t.Text += " Members reload the files without a restart."
		switch level {
		case Bad:
			t.ID, t.Title = "certificate-expired", subject+" has expired"
		case Warn:
			t.Title = subject + " expires today"
		default:
			t.Title = subject + " expires in " + plural(int(left.Hours()/24), "day")
		}
		all = append(all, t)
	}
	return all
}

// AddClientCertificates makes Judge report the certificates of clients, with their users. Call it after SetMembers.
func (c *Cluster) AddClientCertificates() {
	for _, m := range c.Members {
		if m.facts != nil {
			c.clientCertificates = certificate.Merge(c.clientCertificates, m.facts.DueCertificates)
		}
	}
}

// aboutClientCertificates returns at most one finding, since the certificates of a fleet tend to expire together.
func aboutClientCertificates(c *Cluster, now time.Time) []Todo {
	const usersMax = 5
	due := certificate.Due(c.clientCertificates, now, usersMax)
	if len(due) == 0 {
		return nil
	}
	t := Todo{
		ID: "client-certificate-expires", Level: Warn, Title: fmt.Sprintf("The client certificate of %q ", due[0].User),
		Text: "A client with an expired certificate cannot reconnect, as it must when its member restarts. Issue a new " +
			"certificate, and replace the client's files. This finding ends when the client has reconnected.",
		Commands: []string{"kvorum cert list"},
	}
	switch left := due[0].Expires.Sub(now); {
	case left < 0:
		t.ID, t.Title = "client-certificate-expired", t.Title+"has expired"
	case left < 24*time.Hour:
		t.Title += "expires within a day"
	default:
		t.Level, t.Title = Soon, t.Title+"expires in "+plural(int(left.Hours()/24), "day")
	}
	var next []string
	for _, other := range due[1:] {
		next = append(next, strconv.Quote(other.User))
	}
	if len(next) > 0 {
		t.Text += " Next to expire: " + strings.Join(next, ", ") + "."
	}
	return []Todo{t}
}
