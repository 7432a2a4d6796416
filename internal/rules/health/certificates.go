package health

import (
	"fmt"
	"time"
)

const certificateSoon = 21 * 24 * time.Hour

// aboutCertificates returns what to do about certificates that expire soon, those of CAs included.
func aboutCertificates(c *Cluster, now time.Time) (all []Todo) {
	for _, m := range c.Members {
		left := m.Certificate.Sub(now)
		if m.Certificate.IsZero() || left >= certificateSoon {
			continue
		}
		subject := "The certificate of " + m.label()
		t := Todo{ID: "certificate-expires", Level: Soon}
		t.Text = "Replace the files of --cert-file and --key-file, or of --peer-cert-file and --peer-key-file."
		if f := m.Machine; f != nil && f.CertificateIsCA {
			subject = "A CA certificate of " + m.label()
			t.Text = fmt.Sprintf("All certificates that it has signed become invalid with it. Renew it in %s, "+
				"and wherever clients and other members trust it.", f.CertificateFile)
		} else if f != nil && f.CertificateFile != "" {
			t.Text = fmt.Sprintf("Replace %s and its key.", f.CertificateFile)
		}
		t.Text += " Members reload the files without a restart."
		switch days := int(left.Hours() / 24); {
		case left < 0:
			t.ID, t.Level, t.Title = "certificate-expired", Bad, subject+" has expired"
		case days < 1:
			t.Level, t.Title = Warn, subject+" expires today"
		default:
			t.Title = subject + " expires in " + plural(days, "day")
		}
		all = append(all, t)
	}
	return all
}
