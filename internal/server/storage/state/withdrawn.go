package state

import (
	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/auth"
)

// SuspendUser returns the request of an Administer command after which a user can do nothing.
func SuspendUser(name string) *commandpb.AdminRequest {
	return SetAdminRecord(auth.SuspendedKind, name, nil)
}

// ResumeUser returns the request that ends the suspension of a user.
func ResumeUser(name string) *commandpb.AdminRequest {
	return DeleteAdminRecord(auth.SuspendedKind, name)
}

// ForgetDeletedUser returns the request after which the certificates of a deleted user are accepted again.
func ForgetDeletedUser(name string) *commandpb.AdminRequest {
	return DeleteAdminRecord(auth.DeletedKind, name)
}

// SuspendedUsers returns the names of the suspended users, in order.
func (v *View) SuspendedUsers() (names []string) {
	for name := range v.auth.Records(auth.SuspendedKind) {
		names = append(names, name)
	}
	return names
}

// Withdrawn returns the refusal of all requests of a principal whose user is suspended or deleted, or nil.
func (v *View) Withdrawn(p Principal) *fault.Fault {
	if !v.auth.Enabled() || p.User == "" {
		return nil
	}
	return v.withdrawn(p, v.auth.Rights(p.User))
}

func (v *View) withdrawn(p Principal, rights *auth.Rights) *fault.Fault {
	if rights != nil {
		if rights.Suspended {
			return fault.UserSuspended
		}
		return nil
	}
	// The name in a certificate needs no account, but only an account can have logged in.
	_, deleted := v.auth.Deleted(p.User)
	switch loggedIn := p.Revision < checkedRevision; {
	case v.auth.Suspended(p.User):
		return fault.UserSuspended
	case deleted, loggedIn && v.Format >= adminFormat:
		return fault.PermissionRefused
	}
	return nil
}
