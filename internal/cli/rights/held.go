package rights

import (
	"context"
	"slices"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/internal/connect/coord"
)

// Held is the roles and permissions of a user.
type Held struct {
	Roles       []string
	Read, Write []Permission
}

// HeldBy reads the permissions of a user. Every user may read its own.
func HeldBy(ctx context.Context, auth pb.AuthClient, user string) (Held, error) {
	u, err := auth.UserGet(ctx, &pb.AuthUserGetRequest{Name: user})
	if err != nil {
		return Held{}, rpctypes.Error(err)
	}
	h := Held{Roles: u.Roles}
	for _, name := range u.Roles {
		role, err := auth.RoleGet(ctx, &pb.AuthRoleGetRequest{Role: name})
		if err != nil && !coord.Is(err, rpctypes.ErrRoleNotFound) { // a built-in role need not exist
			return Held{}, rpctypes.Error(err)
		}
		for _, permitted := range role.GetPerm() {
			p := Permission{name, RangeOf(permitted.GetKey(), permitted.GetRangeEnd())}
			if permitted.GetPermType() != authpb.WRITE {
				h.Read = append(h.Read, p)
			}
			if permitted.GetPermType() != authpb.READ {
				h.Write = append(h.Write, p)
			}
		}
	}
	return h, nil
}

// IsRoot reports whether the user may do everything.
func (h Held) IsRoot() bool { return slices.Contains(h.Roles, RootName) }

// Missing returns what has to be granted for some needs. Granting them in order takes no permission away.
func (h Held) Missing(needs []Need) (missing []Need) {
	if h.IsRoot() {
		return nil
	}
	h = Held{slices.Clone(h.Roles), slices.Clone(h.Read), slices.Clone(h.Write)}
	// Writes come first, since they include reads of the same keys.
	for _, write := range []bool{true, false} {
		for _, n := range needs {
			needlessGuess := n.subject.guess && len(missing) > 0
			if n.write != write || h.has(n) || needlessGuess {
				continue
			}
			n.write = n.write || h.writesExactly(n.subject)
			h.add(n)
			missing = append(missing, n)
		}
	}
	return missing
}

func (h Held) has(n Need) bool {
	if n.role != "" {
		return slices.Contains(h.Roles, n.role)
	}
	covers := func(permitted []Permission) bool {
		return !slices.ContainsFunc(n.subject.Ranges, func(r Range) bool {
			_, gap := r.CoveredBy(permitted)
			return gap != nil
		})
	}
	return covers(h.Read) && (!n.write || covers(h.Write))
}

// writesExactly reports whether a grant on a subject could replace a permission to write.
func (h Held) writesExactly(s Subject) bool {
	return slices.ContainsFunc(h.Write, func(p Permission) bool { return slices.Contains(s.Ranges, p.Keys) })
}

func (h *Held) add(n Need) {
	if n.role != "" {
		h.Roles = append(h.Roles, n.role)
	}
	for _, r := range n.subject.Ranges {
		h.Read = append(h.Read, Permission{Keys: r})
		if n.write {
			h.Write = append(h.Write, Permission{Keys: r})
		}
	}
}
