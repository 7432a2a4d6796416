package server

import (
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/server/bootstrap"
	"github.com/kvorum/kvorum/internal/system/certificate"
)

// caSource says where a starting member gets the CA of its cluster.
type caSource int

const (
	noCA               caSource = iota // no port uses a certificate of the cluster
	storedCA                           // the data directory has the CA, or the certificate of a witness
	fileCA                             // --authority-file
	newCA                              // this member creates it
	joinedCA                           // another member sends it in exchange for --join-token
	witnessCertificate                 // another member signs a certificate for this witness
)

// A caPlan is the decision about the CA. The start executes it, and the check before a restart validates it.
type caPlan struct {
	source caSource
	err    error // why the member cannot get the CA; the source is then noCA

	clearPeers   bool // the member was bootstrapped without peer TLS, so the default does not apply
	ignoredToken bool // the member has data of another cluster than --join-token names
}

// storedCertificates is the content of a member's certificate directory.
type storedCertificates struct {
	ca        *certificate.Authority // nil after an error
	err       error
	isWitness bool // it has the certificate of a witness instead of the CA's key
}

func readCertificates(dir string) storedCertificates {
	ca, err := certificate.OpenAuthority(dir)
	_, witnessErr := certificate.OpenWitness(dir)
	return storedCertificates{ca: ca, err: err, isWitness: witnessErr == nil}
}

var errJoinNeedsToken = errors.New("--join requires --join-token, since the members use TLS: run the command that 'kvorum " +
	"join-token' prints on one of them, with --rejoin if this member has run before")

// planCA decides where the CA comes from. It performs no I/O.
func planCA(s *config.Server, id bootstrap.Identity, stored storedCertificates, now time.Time) (plan caPlan) {
	hasData, isMissing := id != bootstrap.Identity{}, errors.Is(stored.err, fs.ErrNotExist)
	plan.clearPeers = isMissing && s.PeerTLS.ByDefault && hasData && !id.Certified && !id.Restored
	if (!s.PeerTLS.Cluster || plan.clearPeers) && !s.ClientTLS.Cluster {
		return plan
	}

	// Decide whether the stored files serve this start.
	isKeyless, isUsable := s.Witness && stored.isWitness, stored.err == nil
	token, _ := certificate.ParseJoinToken(s.JoinToken) // an invalid token names no CA
	switch {
	case isKeyless && (hasData || s.AuthorityFile == ""):
		isUsable = id.Started || id.Removed
	case s.AuthorityFile != "" && (isMissing || !hasData):
		plan.source = fileCA
		return plan
	case stored.err != nil && !isMissing:
		plan.err = stored.err
		return plan
	case isUsable && !stored.ca.IsNamedBy(token):
		// The stored CA may be left from an attempt to bootstrap or join another cluster, or the token may name a former CA.
		isUsable = hasData || (stored.ca.Rotated() && s.JoinToken != "" && token.Expired(now))
		plan.ignoredToken = hasData && s.JoinToken != "" && !id.Restored && !stored.ca.Rotated()
	}

	switch {
	case isUsable:
		plan.source = storedCA
	case id.Restored: // a restored member starts a new cluster, even if it still has its old --join flags
		plan.source = newCA
	case s.Witness && (isKeyless || s.JoinToken != ""):
		plan.source = witnessCertificate
	case s.JoinToken != "":
		plan.source = joinedCA
	case id.Certified:
		plan.err = fmt.Errorf("restore the file from a copy or another member: %w", stored.err)
	case len(s.Join) > 0:
		plan.err = errJoinNeedsToken
	default:
		plan.source = newCA
	}
	return plan
}
