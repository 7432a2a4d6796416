package v3

import (
	"context"
	"encoding/base64"
	"errors"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/connect/permission"
	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/api/login"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// Logins verifies passwords and issues tokens.
type Logins struct {
	Passwords *login.Passwords
	Tokens    interface {
		Issue(c login.Claims, now time.Time) (string, error)
	}
}

// auth manages users and roles. Who may call its methods is in gate's table of rights.
type auth struct {
	pb.UnimplementedAuthServer
	*server
	logins Logins
}

// Authenticate verifies a password outside the log: logins of many clients at once must
// not delay writes. It does not wait for a long apply: a token for an outdated password becomes
// invalid when the new password is applied.
func (s auth) Authenticate(ctx context.Context, r *pb.AuthenticateRequest) (*pb.AuthenticateResponse, error) {
	view, current, err := s.gate.Reads.UrgentView(ctx)
	if err == nil && !current {
		if response, err := s.logIn(ctx, view, r); err == nil {
			return response, nil
		}
		view, err = s.gate.Reads.View(ctx, true) // the user or its password may be new
	}
	if errors.Is(err, fault.Stopped) {
		// A member that has lost its data directory keeps its last state readable for a snapshot.
		view, err = s.gate.Reads.View(ctx, false)
	}
	if err != nil {
		return nil, err
	}
	return s.logIn(ctx, view, r)
}

func (s auth) logIn(
	ctx context.Context, view *state.View, r *pb.AuthenticateRequest,
) (*pb.AuthenticateResponse, error) {
	users := view.Users()
	if !users.Enabled() {
		return nil, fault.AuthNotEnabled
	}
	u, _ := users.User(r.Name)
	if err := s.logins.Passwords.Verify(ctx, r.Name, rpc.ClientHost(ctx), u.PasswordHash, r.Password); err != nil {
		return nil, err
	}
	if users.Suspended(r.Name) {
		return nil, fault.UserSuspended
	}
	text, err := s.logins.Tokens.Issue(login.Claims{User: r.Name, Revision: uint64(users.Revision())}, time.Now())
	if errors.Is(err, login.ErrVerifyOnly) {
		return nil, status.Error(codes.Unknown, err.Error())
	}
	if err != nil {
		return nil, err
	}
	return &pb.AuthenticateResponse{Header: s.header(view.Revision), Token: text}, nil
}

// change proposes changes of users and roles, which are applied together.
func (s auth) change(ctx context.Context, changes ...*commandpb.AuthChange) (*pb.ResponseHeader, error) {
	out, err := s.gate.Writes.Propose(ctx, state.Auth, &commandpb.AuthRequest{Changes: changes})
	if err != nil {
		return nil, err
	}
	return s.header(out.Revision), nil
}

func (s auth) AuthEnable(ctx context.Context, _ *pb.AuthEnableRequest) (*pb.AuthEnableResponse, error) {
	header, err := s.change(ctx, &commandpb.AuthChange{Op: commandpb.AuthChange_ENABLE})
	return &pb.AuthEnableResponse{Header: header}, err
}

func (s auth) AuthDisable(ctx context.Context, _ *pb.AuthDisableRequest) (*pb.AuthDisableResponse, error) {
	header, err := s.change(ctx, &commandpb.AuthChange{Op: commandpb.AuthChange_DISABLE})
	return &pb.AuthDisableResponse{Header: header}, err
}

func (s auth) AuthStatus(ctx context.Context, _ *pb.AuthStatusRequest) (*pb.AuthStatusResponse, error) {
	view, err := s.gate.Reads.View(ctx, true)
	if err != nil {
		return nil, err
	}
	if _, err := s.gate.Auth.Access(ctx, view); err != nil {
		return nil, err // a token that is not valid
	}
	users := view.Users()
	return &pb.AuthStatusResponse{Header: s.header(view.Revision), Enabled: users.Enabled(), AuthRevision: uint64(users.Revision())}, nil
}

func (s auth) UserAdd(ctx context.Context, r *pb.AuthUserAddRequest) (*pb.AuthUserAddResponse, error) {
	c := &commandpb.AuthChange{Op: commandpb.AuthChange_ADD_USER, User: r.Name, NoPassword: r.Options.GetNoPassword()}
	if r.Name == "" {
		return nil, fault.UserEmpty
	}
	if !c.NoPassword {
		var err error
		if c.PasswordHash, err = s.logins.Passwords.Hash(ctx, r.Password); err != nil {
			return nil, err
		}
	}
	header, err := s.change(ctx, c)
	return &pb.AuthUserAddResponse{Header: header}, err
}

func (s auth) UserDelete(ctx context.Context, r *pb.AuthUserDeleteRequest) (*pb.AuthUserDeleteResponse, error) {
	header, err := s.change(ctx, &commandpb.AuthChange{Op: commandpb.AuthChange_DELETE_USER, User: r.Name})
	return &pb.AuthUserDeleteResponse{Header: header}, err
}

// UserChangePassword accepts a bcrypt hash in place of a password, which is how hashes
// are imported. If both are empty, the user can no longer log in with a password.
func (s auth) UserChangePassword(ctx context.Context, r *pb.AuthUserChangePasswordRequest) (*pb.AuthUserChangePasswordResponse, error) {
	c := &commandpb.AuthChange{Op: commandpb.AuthChange_CHANGE_PASSWORD, User: r.Name}
	if r.Password != "" {
		var err error
		if c.PasswordHash, err = s.logins.Passwords.Hash(ctx, r.Password); err != nil {
			return nil, err
		}
	} else {
		hash, err := base64.StdEncoding.DecodeString(r.HashedPassword)
		if err != nil {
			return nil, fault.NoPasswordUser
		}
		c.PasswordHash = string(hash)
	}
	header, err := s.change(ctx, c)
	return &pb.AuthUserChangePasswordResponse{Header: header}, err
}

func (s auth) UserGrantRole(ctx context.Context, r *pb.AuthUserGrantRoleRequest) (*pb.AuthUserGrantRoleResponse, error) {
	header, err := s.change(ctx, &commandpb.AuthChange{Op: commandpb.AuthChange_GRANT_ROLE, User: r.User, Role: r.Role})
	return &pb.AuthUserGrantRoleResponse{Header: header}, err
}

func (s auth) UserRevokeRole(ctx context.Context, r *pb.AuthUserRevokeRoleRequest) (*pb.AuthUserRevokeRoleResponse, error) {
	header, err := s.change(ctx, &commandpb.AuthChange{Op: commandpb.AuthChange_REVOKE_ROLE, User: r.Name, Role: r.Role})
	return &pb.AuthUserRevokeRoleResponse{Header: header}, err
}

func (s auth) RoleAdd(ctx context.Context, r *pb.AuthRoleAddRequest) (*pb.AuthRoleAddResponse, error) {
	header, err := s.change(ctx, &commandpb.AuthChange{Op: commandpb.AuthChange_ADD_ROLE, Role: r.Name})
	return &pb.AuthRoleAddResponse{Header: header}, err
}

func (s auth) RoleDelete(ctx context.Context, r *pb.AuthRoleDeleteRequest) (*pb.AuthRoleDeleteResponse, error) {
	header, err := s.change(ctx, &commandpb.AuthChange{Op: commandpb.AuthChange_DELETE_ROLE, Role: r.Role})
	return &pb.AuthRoleDeleteResponse{Header: header}, err
}

func (s auth) RoleGrantPermission(ctx context.Context, r *pb.AuthRoleGrantPermissionRequest) (*pb.AuthRoleGrantPermissionResponse, error) {
	if r.Perm == nil {
		return nil, fault.PermissionNotGiven
	}
	header, err := s.change(ctx, &commandpb.AuthChange{
		Op: commandpb.AuthChange_GRANT, Role: r.Name, Key: r.Perm.Key, RangeEnd: r.Perm.RangeEnd, Right: int32(r.Perm.PermType),
	})
	return &pb.AuthRoleGrantPermissionResponse{Header: header}, err
}

func (s auth) RoleRevokePermission(ctx context.Context, r *pb.AuthRoleRevokePermissionRequest) (*pb.AuthRoleRevokePermissionResponse, error) {
	header, err := s.change(ctx, &commandpb.AuthChange{Op: commandpb.AuthChange_REVOKE, Role: r.Role, Key: r.Key, RangeEnd: r.RangeEnd})
	return &pb.AuthRoleRevokePermissionResponse{Header: header}, err
}

func (s auth) UserGet(ctx context.Context, r *pb.AuthUserGetRequest) (*pb.AuthUserGetResponse, error) {
	view, err := s.viewIf(ctx, func(a state.Access) error { return a.Self(r.Name) })
	if err != nil {
		return nil, err
	}
	u, ok := view.Users().User(r.Name)
	if !ok {
		return nil, fault.UserNotFound
	}
	return &pb.AuthUserGetResponse{Header: s.header(view.Revision), Roles: u.Roles}, nil
}

func (s auth) UserList(ctx context.Context, _ *pb.AuthUserListRequest) (*pb.AuthUserListResponse, error) {
	view, err := s.viewIf(ctx, state.Access.Root)
	if err != nil {
		return nil, err
	}
	response := &pb.AuthUserListResponse{Header: s.header(view.Revision)}
	for _, u := range view.Users().Users() {
		response.Users = append(response.Users, u.Name)
	}
	return response, nil
}

func (s auth) RoleGet(ctx context.Context, r *pb.AuthRoleGetRequest) (*pb.AuthRoleGetResponse, error) {
	view, err := s.viewIf(ctx, func(a state.Access) error { return a.Holder(r.Role) })
	if err != nil {
		return nil, err
	}
	role, ok := view.Users().Role(r.Role)
	if !ok {
		return nil, fault.RoleNotFound
	}
	permission.ConfirmWhole(ctx)
	response := &pb.AuthRoleGetResponse{Header: s.header(view.Revision), Perm: role.Message().KeyPermission}
	if role.Name == state.RootRole {
		response.Perm = []*authpb.Permission{{PermType: authpb.Permission_READWRITE, RangeEnd: []byte{0}}}
	}
	return response, nil
}

func (s auth) RoleList(ctx context.Context, _ *pb.AuthRoleListRequest) (*pb.AuthRoleListResponse, error) {
	view, err := s.viewIf(ctx, state.Access.Root)
	if err != nil {
		return nil, err
	}
	response := &pb.AuthRoleListResponse{Header: s.header(view.Revision)}
	for _, role := range view.Users().Roles() {
		response.Roles = append(response.Roles, role.Name)
	}
	return response, nil
}

// viewIf returns a view with all that was committed before the call, if check permits
// the client to read it.
func (s *server) viewIf(ctx context.Context, check func(state.Access) error) (*state.View, error) {
	view, err := s.gate.Reads.View(ctx, true)
	if err != nil {
		return nil, err
	}
	access, err := s.gate.Auth.Access(ctx, view)
	if err == nil {
		err = check(access)
	}
	return view, err
}
