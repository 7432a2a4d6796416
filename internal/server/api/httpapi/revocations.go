package httpapi

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/server/api/gate"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/certificate"
)

// revocations serves the routes for revoked client certificates.
type revocations struct{ gate *gate.Gate }

// listRevocations needs no login, because proxies have none. Only root sees more than serial numbers and issuers. A
// client that sends the ETag of its list in If-None-Match gets null instead of an unchanged list.
func (rs revocations) listRevocations(r *request) (*certificate.RevocationList, error) {
	view, err := rs.gate.Reads.View(r.ctx, true)
	if err != nil {
		return nil, err
	}
	access, err := rs.gate.Auth.Access(r.ctx, view)
	if err != nil {
		return nil, err
	}
	digest := sha256.New()
	for name := range view.AdminRecords(certificate.RevocationKind) {
		digest.Write([]byte(name + "\n"))
	}
	tag := `W/"` + hex.EncodeToString(digest.Sum(nil)[:16]) + `"`
	r.Writer.Header().Set("ETag", tag)
	response := new(certificate.RevocationList)
	if r.Header.Get("If-None-Match") == tag {
		return response, nil
	}
	response.Revocations = []certificate.Revocation{}
	details := access.Root() == nil
	for name, value := range view.AdminRecords(certificate.RevocationKind) {
		response.Revocations = append(response.Revocations, revocationOf(name, value, details))
	}
	return response, nil
}

func revocationOf(name, value string, details bool) (r certificate.Revocation) {
	if details {
		_ = json.Unmarshal([]byte(value), &r) // the name alone identifies the certificate
	}
	r.Serial, r.Issuer, _ = strings.Cut(name, "/")
	return r
}

func (rs revocations) revoke(r *request) (*certificate.Revocation, error) {
	revocation := new(certificate.Revocation)
	if err := r.Decode(revocation); err != nil {
		return nil, err
	}
	var err error
	if revocation.Serial, err = certificate.ParseSerial(revocation.Serial); err != nil {
		return nil, invalid("%v", err)
	}
	if issuer := revocation.Issuer; issuer != "" && (len(issuer) != 16 || strings.Trim(issuer, "0123456789abcdef") != "") {
		return nil, invalid("issuer must be 16 lowercase hexadecimal digits, or be omitted")
	}
	revocation.Revoked = time.Now().UTC().Truncate(time.Second)
	record, err := json.Marshal(revocation)
	if err != nil {
		return nil, err
	}
	change := state.SetAdminRecord(certificate.RevocationKind, revocation.Name(), append(record, '\n'))
	_, err = rs.gate.Writes.Propose(r.ctx, state.Administer, change)
	return revocation, err
}

// undoRevocation deletes all revocations of a serial number, and returns them.
func (rs revocations) undoRevocation(r *request) (*certificate.RevocationList, error) {
	serial, err := certificate.ParseSerial(r.PathValue("serial"))
	if err != nil {
		return nil, invalid("%v", err)
	}
	view, err := rs.gate.Reads.View(r.ctx, true)
	if err != nil {
		return nil, err
	}
	undone := new(certificate.RevocationList)
	change := new(commandpb.AdminRequest)
	for name, value := range view.AdminRecords(certificate.RevocationKind) {
		if strings.HasPrefix(name, serial+"/") {
			undone.Revocations = append(undone.Revocations, revocationOf(name, value, true))
			change.Delete = append(change.Delete, state.DeleteAdminRecord(certificate.RevocationKind, name).Delete...)
		}
	}
	if len(change.Delete) == 0 {
		return nil, status.Errorf(codes.NotFound, "kvorum: no certificate with serial number %s is revoked", serial)
	}
	_, err = rs.gate.Writes.Propose(r.ctx, state.Administer, change)
	return undone, err
}
