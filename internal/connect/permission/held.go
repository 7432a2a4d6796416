package permission

import (
	"context"
	"slices"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/protocol/extension"
)

// ConfirmWhole adds extension.WholeTrailer to the response of a server, if the request has extension.ClipHeader.
func ConfirmWhole(ctx context.Context) {
	if metadata.ValueFromIncomingContext(ctx, extension.ClipHeader) != nil {
		_ = grpc.SetTrailer(ctx, metadata.Pairs(extension.WholeTrailer, "true")) // the client may have left
	}
}

// Held is the roles and permissions of a user.
type Held struct {
	Roles       []string
	Read, Write []Permission

	mayLackSome bool // a server has not confirmed that it shows all
}

// HeldBy reads the permissions of a user. Every user may read its own.
func HeldBy(ctx context.Context, auth pb.AuthClient, user string) (Held, error) {
	u, err := auth.UserGet(ctx, &pb.AuthUserGetRequest{Name: user})
	if err != nil {
		return Held{}, rpctypes.Error(err)
	}
	h := Held{Roles: u.Roles}
	ctx = metadata.AppendToOutgoingContext(ctx, extension.ClipHeader, "true")
	for _, name := range u.Roles {
		var trailer metadata.MD
		role, err := auth.RoleGet(ctx, &pb.AuthRoleGetRequest{Role: name}, grpc.Trailer(&trailer))
		h.mayLackSome = h.mayLackSome || (err == nil && trailer[extension.WholeTrailer] == nil)
		if err != nil && !kvstore.Is(err, rpctypes.ErrRoleNotFound) { // a built-in role need not exist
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

func (h Held) reads(prefix string) bool {
	_, gap := PrefixRange(prefix).CoveredBy(h.Read)
	return gap == nil || h.IsRoot()
}
