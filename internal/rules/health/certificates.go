package health

import (
	"fmt"
	"time"
)

const certificateSoon = 21 * 24 * time.Hour

// certificateLevel returns how urgent it is to renew the certificate of a member, or "" if there is no need.
func (m *Member) certificateLevel(now time.Time) string {
	switch left := m.Certificate.Sub(now); {
	case m.Certificate.IsZero() || left >= certificateSoon:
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
