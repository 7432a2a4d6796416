package rights

import (
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/connect/permission"
)

// Held is the roles and permissions of a user, which commands compare with their needs.
type Held struct{ permission.Held }

// HeldBy is permission.HeldBy.
func HeldBy(ctx context.Context, auth pb.AuthClient, user string) (Held, error) {
	h, err := permission.HeldBy(ctx, auth, user)
	return Held{h}, err
}

// Missing returns what has to be granted for some needs. Granting them in order takes no permission away.
func (h Held) Missing(needs []Need) (missing []Need) {
	if h.IsRoot() {
		return nil
	}
	h.Roles, h.Read, h.Write = slices.Clone(h.Roles), slices.Clone(h.Read), slices.Clone(h.Write)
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
	covers := func(permitted []permission.Permission) bool {
		return !slices.ContainsFunc(n.subject.Ranges, func(r permission.Range) bool {
			_, gap := r.CoveredBy(permitted)
			return gap != nil
		})
	}
	return covers(h.Read) && (!n.write || covers(h.Write))
}

// writesExactly reports whether a grant on a subject could replace a permission to write.
func (h Held) writesExactly(s Subject) bool {
	return slices.ContainsFunc(h.Write, func(p permission.Permission) bool { return slices.Contains(s.Ranges, p.Keys) })
}

func (h *Held) add(n Need) {
	if n.role != "" {
		h.Roles = append(h.Roles, n.role)
	}
	for _, r := range n.subject.Ranges {
		h.Read = append(h.Read, permission.Permission{Keys: r})
		if n.write {
			h.Write = append(h.Write, permission.Permission{Keys: r})
		}
	}
}
