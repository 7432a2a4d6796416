package bootstrap

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"slices"
	"time"

	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/certificate"
)

// A witness gets two certificates from the members. The first has no member ID, and lets it ask to be added. The
// second contains the ID that it was assigned. A join token or its current certificate authorizes each request.

const witnessCertificatePath = "/witness-certificate"

// witnessRequest is the body of POST witnessCertificatePath.
type witnessRequest struct {
	Token     string   `json:"token,omitempty"`
	ID        uint64   `json:"id,omitempty"`       // 0: the witness is about to join
	PeerURLs  []string `json:"peerURLs,omitempty"` // the URLs with which the witness joins
	PublicKey []byte   `json:"publicKey"`          // PKIX
}

// CertifyWitness gets a certificate for the witness with an ID, or for one that is about to join with peer URLs, and
// stores it in o.Dir. It tries the certificate there first, and then o.Token if it is set. Unless retry is set, it
// asks each member once.
func CertifyWitness(ctx context.Context, o EnrollOptions, id uint64, peerURLs []string, retry bool) error {
	private, public, err := certificate.NewWitnessKey()
	if err != nil {
		return err
	}
	q := witnessRequest{ID: id, PeerURLs: peerURLs, PublicKey: public}
	own, err := ownTLS(o.Dir)
	var token certificate.JoinToken
	if o.Token != "" {
		if token, err = certificate.ParseJoinToken(o.Token); err != nil {
			return fmt.Errorf("--join-token: %w", err)
		}
	} else if err != nil {
		return err
	}
	attempt := func() (response []byte, err error) {
		if own != nil {
			if response, err = o.post(ctx, own, witnessCertificatePath, q); err == nil || o.Token == "" {
				return response, err
			}
		}
		q := q
		q.Token = token.String()
		return o.post(ctx, tokenTLS(token), witnessCertificatePath, q)
	}
	var response []byte
	if retry {
		response, err = o.retry(ctx, attempt)
	} else {
		response, err = attempt()
	}
	var grant certificate.WitnessGrant
	if err == nil {
		err = json.Unmarshal(response, &grant)
	}
	if err != nil {
		return err
	}
	return certificate.StoreWitness(o.Dir, grant, private)
}

// ownTLS returns the configuration with which the member or witness in a directory of certificates dials members.
func ownTLS(dir string) (*tls.Config, error) {
	own, err := os.ReadFile(certificate.MemberFile(dir))
	if err != nil {
		return nil, err
	}
	trusted, err := os.ReadFile(certificate.ClientFile(dir))
	if err != nil {
		return nil, err
	}
	return memberTLS(own, trusted)
}

func memberTLS(own, trusted []byte) (*tls.Config, error) {
	pair, err := tls.X509KeyPair(own, own)
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(trusted)
	return &tls.Config{
		RootCAs: roots, ServerName: certificate.MemberName,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil },
	}, nil
}

// certifyWitness signs the public key of a witness.
func (o HandlerOptions) certifyWitness(w http.ResponseWriter, r *http.Request) {
	ca, rejected := o.openCA()
	var q witnessRequest
	if rejected == nil {
		if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, 64<<10)).Decode(&q); err != nil {
			rejected = &statusError{http.StatusBadRequest, err.Error()}
		}
	}
	var m certificate.Member
	if rejected == nil {
		m, rejected = o.witnessFor(r, q, ca)
	}
	if rejected != nil {
		http.Error(w, rejected.text, rejected.code)
		return
	}
	grant, err := ca.GrantWitness(m, q.PublicKey, time.Now())
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	o.Logger.Info("issued a certificate to a witness", "member-id", fmt.Sprintf("%x", m.ID), "remote", r.RemoteAddr)
	_ = json.NewEncoder(w).Encode(grant) // fails only if the client is gone
}

const tokenAdvice = ": run the command that 'kvorum join-token --rejoin' prints on a member"

// witnessFor authorizes a request, and returns what the certificate may say.
func (o HandlerOptions) witnessFor(
	r *http.Request, q witnessRequest, ca *certificate.Authority,
) (certificate.Member, *statusError) {
	forbid := func(text string) (certificate.Member, *statusError) {
		return certificate.Member{}, &statusError{http.StatusForbidden, text}
	}
	view, cert := o.View(), callerOf(r)
	var caller certificate.Member
	switch {
	case q.Token != "":
		if err := o.checkToken(r, ca, q.Token); err != nil {
			return forbid(err.Error())
		}
	case cert == nil:
		return forbid("a join token or a certificate is required" + tokenAdvice)
	case !ca.Signed(cert): // the key of the former CA may have leaked
		return forbid("the CA is being rotated: run the command that 'kvorum cert rotate' prints on a member")
	default:
		caller = certificate.DescribedBy(cert)
	}
	if view.Removed(state.MemberID(caller.ID)) {
		return forbid(fmt.Sprintf("member %x was removed from the cluster", caller.ID) + tokenAdvice)
	}
	if q.ID == 0 {
		if former, _ := view.Member(state.MemberID(caller.ID)); q.Token == "" && !former.Witness {
			return forbid("only a witness of the cluster can join again without a token" + tokenAdvice)
		}
		return certificate.Member{PeerURLs: q.PeerURLs}, nil
	}
	m, known := view.Member(state.MemberID(q.ID))
	joined := caller.ID == 0 && m.Name == "" &&
		slices.Equal(slices.Sorted(slices.Values(caller.PeerURLs)), slices.Sorted(slices.Values(m.PeerURLs)))
	otherCaller := q.Token == "" && caller.ID != q.ID && !joined
	switch {
	case !known && !view.Removed(state.MemberID(q.ID)):
		return certificate.Member{}, &statusError{http.StatusServiceUnavailable, "this member does not know the witness yet"}
	case !m.Witness || otherCaller:
		return forbid(fmt.Sprintf("the caller is not the witness %x of this cluster", q.ID) + tokenAdvice)
	}
	described := certificate.Member{ID: q.ID, PeerURLs: m.PeerURLs, Hosts: []string{"localhost", "127.0.0.1", "::1"}}
	for _, address := range m.PeerURLs {
		if u, err := url.Parse(address); err == nil && u.Hostname() != "" {
			described.Hosts = append(described.Hosts, u.Hostname()) // for its metrics port
		}
	}
	return described, nil
}

// callerOf returns the verified certificate of a request, or nil.
func callerOf(r *http.Request) *x509.Certificate {
	if r.TLS == nil || len(r.TLS.VerifiedChains) == 0 {
		return nil
	}
	return r.TLS.PeerCertificates[0]
}

func fromWitness(r *http.Request) bool {
	cert := callerOf(r)
	return cert != nil && certificate.IsWitness(cert)
}
