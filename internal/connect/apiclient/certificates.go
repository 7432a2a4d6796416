package apiclient

import "github.com/kvorum/kvorum/internal/system/certificate"

// Certificates is the response to GET /api/v1/certificates.
type Certificates struct {
	Certificates []certificate.InUse `json:"certificates" doc:"Sorted by expiry."`
	Missing      []string            `json:"missing" doc:"The members whose clients are unknown."`
}
