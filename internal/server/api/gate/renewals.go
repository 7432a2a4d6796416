package gate

import (
	"time"

	"google.golang.org/grpc/codes"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/protocol/fault"
)

// RenewalFailed records the error of a request that keeps a lease alive, unless the request itself was wrong or too
// late.
func (c *Calls) RenewalFailed(err error) {
	var cause health.RefusalCause
	switch status := kvstore.StatusOf(err); {
	case status.Message() == fault.HandedBack.Text:
		return // the client renews at another member
	case kvstore.NeedsLogin(err):
		cause = health.RefusedLogin
	case kvstore.Denied(err):
		cause = health.RefusedPermission
	case status.Code() == codes.ResourceExhausted:
		cause = health.RefusedLimit
	case status.Code() == codes.Unavailable || status.Code() == codes.DeadlineExceeded:
		cause = health.RefusedUnavailable
	default:
		return
	}
	c.refusals.Add(time.Now(), cause)
}

// Refusals returns the renewals that this member has recently refused.
func (c *Calls) Refusals() health.Refusals { return c.refusals.Recent(time.Now()) }
