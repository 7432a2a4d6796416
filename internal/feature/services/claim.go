package services

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
)

// The failure reasons that a process reports in its final heartbeat. Afterwards, another process may use its
// instance ID.
const (
	Stopping = "stopping"
	Exited   = "the command has exited" // followed by the cause
)

func isFinal(failing string) bool { return failing == Stopping || strings.HasPrefix(failing, Exited) }

// A Claim ties an instance to one process, which passes it with all its heartbeats, one at a time.
//
// A process that finds another's registration under its ID cannot tell a clone from its own predecessor, which was
// killed a moment ago. Waiting for the TTL would delay each restart, so it replaces the registration at once. If the
// other process is alive, it does the same. A process that is replaced within one TTL of having replaced another
// has met a live owner, and waits until that one stops. So the first process keeps the instance, and both notice.
//
// A process recognizes its record by the lease: it chooses the IDs of those leases, and all have the same high bits.
// That holds after a lost response or a restore, and adds nothing to the stored values.
type Claim struct {
	id int64 // immutable

	grants      uint16
	contestEnds time.Time // one TTL after this process last replaced another live process's registration
	waiting     bool      // the process waits for the current owner to stop
}

const (
	grantBits = 16
	claimsMax = 1<<(63-grantBits) - 1
)

// NewClaim returns the claim of a new process.
func NewClaim() *Claim { return &Claim{id: 1 + rand.Int64N(claimsMax)} }

// ClaimOf returns the claim for one heartbeat of a process that keeps no connection, and identifies itself by a token.
// Nothing remembers its contests, so only its first heartbeat replaces a live registration: the last process to start
// keeps the instance.
func ClaimOf(r *Registration, token string, isFirst bool) *Claim {
	sum := sha256.Sum256([]byte(r.address().key(recordKey) + "\x00" + token))
	return &Claim{id: 1 + int64(binary.BigEndian.Uint64(sum[:])%claimsMax), grants: uint16(rand.Uint32()), waiting: !isFirst}
}

// IsContested reports whether another live process has the instance, or may still take it back.
func (cl *Claim) IsContested() bool {
	return cl != nil && (cl.waiting || time.Now().Before(cl.contestEnds))
}

// A Writer says which process has written the record of an instance. If Process changes and Created does not, the
// earlier process has not deregistered: it has crashed, or it is still alive.
type Writer struct {
	Process int64 // the ID of its claim
	Created int64 // the revision that has created the record
}

// Writer returns the writer of an instance, which is zero if it has no record.
func (c *Catalog) Writer(service, id string) Writer {
	s, _ := c.stored(service, id)
	return Writer{s.keys[recordKey].GetLease() >> grantBits, s.keys[recordKey].GetCreateRevision()}
}

// Granted reports whether the lease of a record is one of the claim's. It may be called concurrently with heartbeats.
func (cl *Claim) Granted(lease int64) bool { return lease>>grantBits == cl.id }

// nextLease returns the ID for a new lease of the record. Without a claim it is 0, which lets the store choose.
func (cl *Claim) nextLease() int64 {
	if cl == nil {
		return 0
	}
	cl.grants++
	return cl.id<<grantBits | int64(cl.grants)
}

// registeredBy reports whether the stored record was written by the process that sends r. The lease alone does not
// prove that, because a client without a Claim reuses the existing lease. So address and owner are compared too.
func (s *stored) registeredBy(r *Registration) bool {
	sameInstance := s.record != nil && s.record.Addr == r.Addr && s.record.Owner == r.Owner
	return sameInstance && (r.Claim == nil || r.Claim.Granted(s.keys[recordKey].Lease))
}

var errInUse = kvstore.Errorf(http.StatusConflict, "another process uses the same ID")

// ErrWithdrawn is the result of a renewal of an instance that was deregistered; see Registration.Renews.
var ErrWithdrawn = errors.New("the instance was deregistered")

// InUse reports whether a heartbeat was rejected because the instance belongs to another process.
func InUse(err error) bool { return errors.Is(err, errInUse) }

// contest returns an error if r must leave the instance to another process. If r may replace the registration of a
// process that appears to be alive, it sets c.rival.
func (c *change) contest(r *Registration) error {
	if r.Renews != 0 && (c.record == nil || c.keys[recordKey].CreateRevision > r.Renews) {
		return ErrWithdrawn
	}
	if c.record == nil || c.registeredBy(r) {
		return nil
	}
	if live, err := c.live(); err != nil || !live {
		return err
	}
	if cl := r.Claim; cl != nil && (cl.IsContested() || isFinal(r.Failing)) {
		cl.waiting = true
		return fmt.Errorf("%w (%s)", errInUse, c.record.describe())
	}
	c.rival = c.record
	return nil
}

// settle records a successful heartbeat. rival is the live registration that it has replaced, or nil.
func (cl *Claim) settle(rival *record) {
	cl.waiting = false
	if rival != nil {
		cl.contestEnds = time.Now().Add(time.Duration(rival.TTL) * time.Second)
	}
}

// live reports whether the process that wrote the record still runs: it has sent a heartbeat within its TTL, and has
// not reported that it is stopping.
func (c *change) live() (bool, error) {
	switch {
	case isFinal(c.record.Failing):
		return false, nil
	case c.record.Lease != 0 && c.mark == nil: // it was passing, so its endpoint lasts for one TTL
		return c.owns(c.keys[endpointKey]), nil
	}
	return c.isRenewed(c.ctx, c.store, 0)
}

// IsRenewed reports whether a failing instance has sent a heartbeat within its TTL and a grace. Its keys do not show that.
func (c *Catalog) IsRenewed(ctx context.Context, store kvstore.Store, service, id string, grace time.Duration) (bool, error) {
	s, _ := c.stored(service, id)
	return s.isRenewed(ctx, store, grace)
}

func (s *stored) isRenewed(ctx context.Context, store kvstore.Store, grace time.Duration) (bool, error) {
	r, err := store.Lease.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: s.keys[recordKey].GetLease()})
	return r.GetTTL() >= recordTTL-int64(grace.Seconds()), err
}

// describe names the writer of a record in a message.
func (r *record) describe() string {
	text := cmp.Or(r.Addr, "no address")
	if r.Owner != "" {
		text += " on " + r.Owner
	}
	return Line(text)
}
