package httpapi

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strconv"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

const (
	leasesDefault  = 100
	leaseKeysShown = 8
	remainingBatch = 10_000 // leases whose remaining time one call to the leader returns
)

// leases serves the routes that search and revoke leases.
type leases struct{ *member }

func (ls leases) leaseRoutes() []memberRoute {
	return []memberRoute{
		{
			Route: route.Route{
				Pattern: "GET /api/v1/leases", Name: "listLeases", Summary: "Search the leases whose keys the caller may read",
				Parameters: []route.Parameter{
					route.Text("text", "Part of a hexadecimal ID or of an attached key, in any case."),
					route.Text("id", "Only the lease with this hexadecimal ID."),
					route.Integer("offset", "Leases to skip."), route.Integer("limit", "Leases in the response, at most 1000."),
				},
			},
			handler: handle(ls.list), right: anyUser, browses: true,
		},
		{
			Route: route.Route{
				Pattern: "DELETE /api/v1/leases/{id}", Name: "revokeLease", Summary: "Revoke a lease, unless its keys have changed",
				Parameters: []route.Parameter{
					route.Text("id", "Hexadecimal ID."), route.Text("digest", "The field digest of the lease.").Required(),
				},
				Statuses: map[int]string{
					200: "The revoked lease.", 403: "The caller may not read and write all of its keys.",
					404: "There is no such lease.", 409: "Its keys have changed.",
				},
			},
			handler: handle(ls.revoke), right: anyUser,
		},
	}
}

func parseLeaseID(text string) (state.LeaseID, error) {
	id, err := strconv.ParseUint(text, 16, 64)
	if err != nil || id == 0 {
		return 0, kvstore.Invalid("id", "must be the hexadecimal ID of a lease")
	}
	return state.LeaseID(id), nil
}

// list returns a page of leases. Those that are overdue come first. The others are sorted by ID, so that renewals do
// not move them between pages.
func (ls leases) list(r *request) (*apiclient.LeasePage, error) {
	limit, errLimit := r.number("limit", leasesDefault, 1, entriesMax)
	offset, errOffset := r.number("offset", 0, 0, math.MaxInt32)
	if err := cmp.Or(errLimit, errOffset); err != nil {
		return nil, err
	}
	return read(ls.member, r, func(r *reader) (*apiclient.LeasePage, error) {
		access, err := ls.gate.Auth.Access(r.ctx, r.view)
		if err != nil {
			return nil, err
		}
		ids, err := r.findLeases(access)
		if err != nil {
			return nil, err
		}
		type timed struct {
			state.Lease
			left int64
		}
		var overdue, others []timed
		for batch := range slices.Chunk(ids, remainingBatch) {
			left, err := ls.backend.Remaining(r.ctx, batch)
			if err != nil {
				return nil, err
			}
			for i, id := range batch {
				l, _ := r.view.Lease(id)
				switch {
				case r.view.Following(): // only the followed cluster knows the remaining time
					others = append(others, timed{l, l.Granted})
				case left[i] < 0: // it has just ended
				case isOverdue(l, left[i]):
					overdue = append(overdue, timed{l, left[i]})
				default:
					others = append(others, timed{l, left[i]})
				}
			}
		}
		all := append(overdue, others...)
		page := &apiclient.LeasePage{Total: len(all), Leases: []apiclient.Lease{}}
		for _, one := range all[min(offset, len(all)):min(offset+limit, len(all))] {
			if r.full() {
				break
			}
			described := describeLease(r.view, access, one.Lease)
			described.Remaining, described.Overdue = one.left, isOverdue(one.Lease, one.left)
			for _, key := range described.FirstKeys {
				if err := r.startText(len(key)); err != nil {
					return nil, err
				}
			}
			page.Leases = append(page.Leases, described)
		}
		return page, nil
	})
}

// isOverdue reports whether a lease has missed a renewal. Clients renew after a third of the TTL. The remaining seconds
// are rounded down.
func isOverdue(l state.Lease, left int64) bool { return 2*(left+1) <= l.Granted }

// findLeases returns the leases that a request selects and the user may see. Any user can revoke a lease without keys,
// so those are shown only to a user who may read all keys, or who knows the ID.
func (r *reader) findLeases(access state.Access) (found []state.LeaseID, err error) {
	if r.Params.Has("id") {
		id, err := parseLeaseID(r.Params.Get("id"))
		if _, exists := r.view.Lease(id); err != nil || !exists || access.ReadLease(id) != nil {
			return nil, err
		}
		return []state.LeaseID{id}, nil
	}
	wanted := strings.ToLower(r.Params.Get("text"))
	done, err := r.gate.Reads.StartRead(r.ctx, wanted != "" || r.view.LeaseCount() > state.LargeKeys)
	if err != nil {
		return nil, err
	}
	defer done()
	known, _ := parseLeaseID(wanted)
	matches := func(id state.LeaseID) bool {
		if wanted == "" || strings.Contains(fmt.Sprintf("%016x", uint64(id)), wanted) {
			return true
		}
		for key := range r.view.LeaseKeys(id) {
			if strings.Contains(strings.ToLower(key), wanted) {
				return true
			}
		}
		return false
	}
	for l := range r.view.Leases() {
		if err := r.ctx.Err(); err != nil {
			return nil, err
		}
		listed := r.readsAll() || r.view.LeaseKeyCount(l.ID) > 0
		if access.ReadLease(l.ID) == nil && (l.ID == known || (listed && matches(l.ID))) {
			found = append(found, l.ID)
		}
	}
	return found, nil
}

// describeLease returns a lease without its remaining time.
func describeLease(view *state.View, access state.Access, l state.Lease) apiclient.Lease {
	described := apiclient.Lease{
		ID: strconv.FormatUint(uint64(l.ID), 16), Granted: l.Granted, FirstKeys: [][]byte{},
		Revocable: access.WriteLease(l.ID) == nil,
	}
	digest := sha256.New()
	for key := range view.LeaseKeys(l.ID) {
		fmt.Fprintf(digest, "%d:%s", len(key), key)
		if described.Keys++; described.Keys <= leaseKeysShown {
			described.FirstKeys = append(described.FirstKeys, []byte(key))
		}
	}
	described.Digest = hex.EncodeToString(digest.Sum(nil)[:16])
	return described
}

// revoke revokes a lease if it still has the keys that the caller has seen. etcd's revocation has no condition, so the
// check precedes it: a key that is attached while this request runs is deleted too.
func (ls leases) revoke(r *request) (*apiclient.Lease, error) {
	id, err := parseLeaseID(r.PathValue("id"))
	if err != nil {
		return nil, err
	}
	if r.Params.Get("digest") == "" {
		return nil, kvstore.Invalid("digest", "is missing")
	}
	if err := ls.awaitCurrent(r.ctx); err != nil {
		return nil, err
	}
	view := ls.backend.View()
	access, err := ls.gate.Auth.Access(r.ctx, view)
	if err != nil {
		return nil, err
	}
	if err := cmp.Or(access.ReadLease(id), access.WriteLease(id)); err != nil {
		return nil, err
	}
	l, exists := view.Lease(id)
	if !exists {
		return nil, kvstore.Errorf(http.StatusNotFound, "the lease %x has already ended", uint64(id))
	}
	described := describeLease(view, access, l)
	if described.Digest != r.Params.Get("digest") {
		return nil, kvstore.Errorf(http.StatusConflict, "the keys of the lease have changed, so it was not revoked")
	}
	_, err = r.Store.Lease.LeaseRevoke(r.Context(), &pb.LeaseRevokeRequest{ID: int64(id)})
	return &described, err
}
