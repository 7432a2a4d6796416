package server

import (
	"fmt"
	"log/slog"
	"net"
	"slices"

	"github.com/kvorum/kvorum/internal/server/bootstrap"
	"github.com/kvorum/kvorum/internal/system/certificate"
)

// RotationStatus implements bootstrap.Rotation.
func (l *listeners) RotationStatus() (status bootstrap.RotationStatus) {
	for _, c := range l.peerCredentials.Connections() {
		status.Connections = append(status.Connections, c.ID)
	}
	a, err := certificate.OpenAuthority(l.issuer.dir)
	if err != nil {
		status.Rotating = certificate.TrustsFormer(l.issuer.dir)
		return status // a witness has no clients
	}
	if status.Rotating = a.Rotating(); !status.Rotating || l.credentials == nil {
		return status
	}
	former := map[string]bool{} // caches SignedByFormer, since many connections may share a certificate
	for _, c := range l.credentials.Connections() {
		signed, known := former[string(c.Certificate.Raw)]
		if !known {
			signed = a.SignedByFormer(c.Certificate)
			former[string(c.Certificate.Raw)] = signed
		}
		if host, _, _ := net.SplitHostPort(c.Remote.String()); signed {
			status.FormerClients = append(status.FormerClients,
				fmt.Sprintf("%q from %s", c.Certificate.Subject.CommonName, host))
		}
	}
	slices.Sort(status.FormerClients)
	status.FormerClients = slices.Compact(status.FormerClients)
	return status
}

// FinishRotation implements bootstrap.Rotation.
func (l *listeners) FinishRotation(keep []string) error {
	l.peerCredentials.Exempt(keep)
	l.issuer.files.Lock()
	err := certificate.FinishRotation(l.issuer.dir)
	l.issuer.files.Unlock()
	l.reloadCertificates()
	return err
}

// followFile begins a rotation if --authority-file contains a successor of the member's CA.
func (a *issuer) followFile(file string, log *slog.Logger) error {
	given, err := certificate.ReadAuthority(file)
	if err != nil {
		return nil // a member with data does not need the file
	}
	a.files.Lock()
	defer a.files.Unlock()
	own, err := certificate.OpenAuthority(a.dir)
	switch {
	case err != nil || own.Same(given):
		return err
	case !given.Succeeds(own):
		return fmt.Errorf("--authority-file is ignored, because it contains neither the CA of this member nor its "+
			"successor: replace %s with %s", file, own.File())
	}
	if _, err = own.Rotate(given); err == nil {
		log.Info("switched to the new CA in --authority-file; the former one is trusted until 'kvorum cert rotate " +
			"--finish'")
	}
	return err
}
