package restore

import (
	"fmt"

	"github.com/kvorum/kvorum/internal/system/certificate"
)

// keepCA copies the cluster's CA from the first of the former data directories that has one, so that clients and members
// still trust the restored cluster. Call it within bootstrap.Fill: after that, an interruption would leave a complete
// directory without a CA, for which the server creates a new one.
func keepCA(restored string, former ...string) error {
	for _, dir := range former {
		if dir == "" {
			continue
		}
		a, err := certificate.OpenAuthority(certificate.Dir(dir))
		if err != nil {
			continue // a damaged CA must not prevent the restore
		}
		if _, err := certificate.StoreAuthority(certificate.Dir(restored), a.Text()); err != nil {
			return fmt.Errorf("keep the CA: %w", err)
		}
		return nil
	}
	return nil
}

// storeCA is keepCA, unless AuthorityFile names the CA.
func (o *ArchiveOptions) storeCA(former string) error {
	if o.AuthorityFile == "" {
		return keepCA(o.DataDir, former)
	}
	a, err := certificate.ReadAuthority(o.AuthorityFile)
	if err == nil {
		_, err = certificate.StoreAuthority(certificate.Dir(o.DataDir), a.Text())
	}
	return err
}
