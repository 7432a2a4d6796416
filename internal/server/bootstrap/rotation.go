package bootstrap

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/system/certificate"
	"github.com/kvorum/kvorum/internal/system/resolve"
)

// "kvorum cert rotate" surveys the members on their peer ports, and finishes a rotation there. The key of the new CA
// never enters the log, and is sent only in exchange for a join token that it has signed: the key of the former CA
// may have leaked.
//
// Finishing closes the connections that only the former CA vouches for. Connections between members stay open,
// because closing them would lose forwarded writes. They are recognized by an ID that both ends report.

const rotationPath = "/rotation"

// RotationStatus is the response to GET /rotation.
type RotationStatus struct {
	Rotating      bool     `json:"rotating"`      // the member trusts a former CA
	FormerClients []string `json:"formerClients"` // clients that are connected with a certificate of that CA
	Connections   []string `json:"connections"`   // IDs of the connections to other members
}

// finishRequest is the body of POST /rotation.
type finishRequest struct {
	Keep []string `json:"keep"` // IDs of connections
}

// Rotation is the part of a server that a rotation of the CA concerns.
type Rotation interface {
	RotationStatus() RotationStatus

	// FinishRotation stops trusting the former CA, and closes its connections except those with these IDs.
	FinishRotation(keep []string) error
}

func (o HandlerOptions) rotation(w http.ResponseWriter, r *http.Request) {
	cert := callerOf(r)
	switch {
	case o.Rotation == nil || o.CertificateDir == "":
		http.NotFound(w, r)
	case cert == nil || certificate.IsWitness(cert):
		http.Error(w, "this requires the certificate of a member with data", http.StatusForbidden)
	case r.Method == http.MethodGet:
		_ = json.NewEncoder(w).Encode(o.Rotation.RotationStatus()) // fails only if the client is gone
	case !certificate.SignedByCurrent(o.CertificateDir, cert):
		http.Error(w, "this requires a certificate of the new CA", http.StatusForbidden)
	default:
		var q finishRequest
		err := json.NewDecoder(http.MaxBytesReader(w, r.Body, 1<<20)).Decode(&q)
		if err == nil {
			err = o.Rotation.FinishRotation(q.Keep)
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		o.Logger.Info("finished the rotation: the former CA is no longer trusted", "remote", r.RemoteAddr)
	}
}

// Surveyed is the state of one member in a Survey.
type Surveyed struct {
	RotationStatus
	Name        string
	Certificate *x509.Certificate // the certificate that the member presents
	Err         error             // if not nil, only Name is set

	address string
}

// Survey is the state of all members that use the CA of the cluster.
type Survey struct {
	Members []Surveyed

	config *tls.Config
}

// SurveyMembers asks the member at peerURLs for the members, and each of those for its state.
func SurveyMembers(ctx context.Context, a *certificate.Authority, peerURLs []string) (*Survey, error) {
	own, err := a.IssueMember(time.Now())
	if err != nil {
		return nil, err
	}
	s := new(Survey)
	if s.config, err = memberTLS(own, a.Trusted()); err != nil {
		return nil, err
	}
	dial := dialTLS(resolve.Dial, s.config)
	replies, err := peerClient{dial, peerURLs}.clusters(ctx)
	if len(replies) == 0 {
		return nil, fmt.Errorf("the member on this machine must be running: %w", err)
	}
	s.Members = make([]Surveyed, len(replies[0].members))
	var calls sync.WaitGroup
	for i, m := range replies[0].members {
		calls.Go(func() { s.Members[i] = s.ask(ctx, m) })
	}
	calls.Wait()
	s.Members = slices.DeleteFunc(s.Members, func(m Surveyed) bool { return errors.Is(m.Err, errClearText) })
	slices.SortFunc(s.Members, func(a, b Surveyed) int { return strings.Compare(a.Name, b.Name) })
	return s, nil
}

var errClearText = errors.New("it uses no TLS")

func (s *Survey) ask(ctx context.Context, m memberInfo) (found Surveyed) {
	found.Name, found.Err = cmp.Or(m.Name, fmt.Sprintf("%x", m.ID)), errors.New("it has no address")
	dial := func(ctx context.Context, address string) (net.Conn, error) {
		conn, err := dialTLS(resolve.Dial, s.config)(ctx, address)
		if err == nil {
			found.Certificate = conn.(*tls.Conn).ConnectionState().PeerCertificates[0]
		}
		return conn, err
	}
	for _, address := range m.PeerURLs {
		one, cancel := context.WithTimeout(ctx, ownTimeout)
		_, body, err := exchange(one, dial, address, http.MethodGet, rotationPath, nil)
		cancel()
		switch rejected, ok := errors.AsType[*statusError](err); {
		case err == nil:
			found.address, found.Err = address, json.Unmarshal(body, &found.RotationStatus)
			return found
		case ok && rejected.code == http.StatusNotFound:
			err = errors.New("it does not get its certificates from the cluster's CA")
		case errors.As(err, new(tls.RecordHeaderError)) && strings.HasPrefix(address, "http:"):
			err = errClearText
		default:
			err = fmt.Errorf("%w: start it, or run 'kvorum member remove %x' if it is lost", err, m.ID)
		}
		found.Err = err
	}
	return found
}

// Finish makes all surveyed members stop trusting the former CA. It can be repeated.
func (s *Survey) Finish(ctx context.Context) (err error) {
	var q finishRequest
	reporter := map[string]int{}
	for i, m := range s.Members {
		for _, id := range m.Connections {
			if other, seen := reporter[id]; seen && other != i {
				q.Keep = append(q.Keep, id)
			}
			reporter[id] = i
		}
	}
	for _, m := range s.Members {
		one, cancel := context.WithTimeout(ctx, ownTimeout)
		dial := dialTLS(resolve.Dial, s.config)
		if _, _, failed := exchange(one, dial, m.address, http.MethodPost, rotationPath, q); failed != nil {
			err = errors.Join(err, fmt.Errorf("%s: %w", m.Name, failed))
		}
		cancel()
	}
	return err
}
