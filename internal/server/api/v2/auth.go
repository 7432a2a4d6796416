package v2

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/authpb"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/lists"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// rootUser is the user that always has the role of the same name.
const rootUser = state.RootRole

// auth serves /v2/auth/rest. Its users and roles are those of the v3 API. A request with
// several changes is one command, so all of them are made or none.
func (h *Handler) auth(w http.ResponseWriter, r *http.Request, rest string) {
	place, name, _ := strings.Cut(strings.TrimSuffix(rest, "/"), "/")
	var serve func(r *http.Request, view *state.View, name string) (status int, response any, err error)
	methods := []string{http.MethodGet, http.MethodPut, http.MethodDelete}
	switch {
	case rest == "enable":
		serve = h.authSwitch
	case place != "users" && place != "roles":
		http.NotFound(w, r)
		return
	case strings.Contains(name, "/"):
		writeMessage(w, http.StatusBadRequest, "Invalid path")
		return
	case rest == "users" || rest == "users/":
		serve, methods = listUsers, methods[:1]
	case rest == "roles" || rest == "roles/":
		serve, methods = listRoles, methods[:1]
	case place == "users":
		serve = h.user
	default:
		serve = h.role
	}
	if !allow(w, r, methods...) {
		return
	}
	if rest != "enable" || r.Method != http.MethodGet {
		var ok bool
		if r, ok = h.identifyRoot(w, r); !ok {
			return
		}
	}
	h.clusterHeader(w.Header())
	view, err := h.gate.Reads.View(r.Context(), r.Method != http.MethodGet)
	status, response := http.StatusOK, any(nil)
	if err == nil {
		status, response, err = serve(r, view, name)
	}
	var refused *authError
	switch {
	case errors.As(err, &refused):
		writeMessage(w, refused.status, refused.text)
	case err != nil:
		writeFailure(w, err)
	case response == nil:
		writeBody(w, status, nil)
	default:
		writeJSON(w, status, response)
	}
}

// authError is the reason for refusing a request, with etcd's text.
type authError struct {
	status int
	text   string
}

func (e *authError) Error() string { return e.text }

func refuse(status int, format string, args ...any) error {
	return &authError{status, fmt.Sprintf(format, args...)}
}

// change proposes changes that are applied together.
func (h *Handler) change(ctx context.Context, changes []*commandpb.AuthChange) error {
	_, err := h.gate.Writes.Propose(ctx, state.Auth, &commandpb.AuthRequest{Changes: changes})
	return err
}

func (h *Handler) authSwitch(r *http.Request, view *state.View, _ string) (int, any, error) {
	users := view.Users()
	switch r.Method {
	case http.MethodGet:
		return http.StatusOK, map[string]bool{"enabled": users.Enabled()}, nil
	case http.MethodDelete:
		if !users.Enabled() {
			return 0, nil, refuse(http.StatusConflict, "auth: already disabled")
		}
		return http.StatusOK, nil, h.change(r.Context(), []*commandpb.AuthChange{{Op: commandpb.AuthChange_DISABLE}})
	}
	root, exists := users.User(rootUser)
	switch {
	case users.Enabled():
		return 0, nil, refuse(http.StatusConflict, "auth: already enabled")
	case !exists:
		return 0, nil, refuse(http.StatusConflict, "auth: No root user available, please create one")
	}
	var changes []*commandpb.AuthChange
	if !root.Has(state.RootRole) {
		changes = append(changes, grantRole(rootUser, state.RootRole))
	}
	_, closed := users.Role(state.GuestRole)
	if !closed {
		changes = append(changes, newRole(state.GuestRole, allKeys.KV)...)
	}
	err := h.change(r.Context(), append(changes, &commandpb.AuthChange{Op: commandpb.AuthChange_ENABLE}))
	if err == nil && !closed {
		h.options.Logger.Warn("authentication is enabled, but clients of the v2 API without credentials can still read and write all keys; " +
			"to prevent it, revoke the permissions of the role guest")
	}
	return http.StatusOK, nil, err
}

// user is a user as JSON, whose password is never sent.
type user struct {
	User     string   `json:"user"`
	Password string   `json:"password,omitempty"`
	Roles    []string `json:"roles"`

	// Changes of an existing user.
	Grant  []string `json:"grant,omitempty"`
	Revoke []string `json:"revoke,omitempty"`
}

// userRoles is a user with the permissions of its roles.
type userRoles struct {
	User  string `json:"user"`
	Roles []role `json:"roles,omitempty"`
}

func listUsers(_ *http.Request, view *state.View, _ string) (int, any, error) {
	var list struct {
		Users []userRoles `json:"users"`
	}
	for _, u := range view.Users().Users() {
		shown, _ := shownUser(view.Users(), u)
		list.Users = append(list.Users, shown)
	}
	return http.StatusOK, list, nil
}

// shownUser returns a user without the roles that do not exist, and the first of those.
func shownUser(users *state.Users, u state.User) (shown userRoles, missing string) {
	shown.User = u.Name
	for _, name := range rolesOf(u) {
		if r, ok := findRole(users, name); ok {
			shown.Roles = append(shown.Roles, r)
		} else if missing == "" {
			missing = name
		}
	}
	return shown, missing
}

// rolesOf returns the roles of a user, sorted. The user root always has the role root.
func rolesOf(u state.User) []string {
	if u.Name == rootUser && !u.Has(state.RootRole) {
		return slices.Sorted(slices.Values(append([]string{state.RootRole}, u.Roles...)))
	}
	return u.Roles
}

func (h *Handler) user(r *http.Request, view *state.View, name string) (int, any, error) {
	users := view.Users()
	u, exists := users.User(name)
	switch r.Method {
	case http.MethodGet:
		if !exists {
			return 0, nil, noUser(name)
		}
		shown, missing := shownUser(users, u)
		if missing != "" {
			return 0, nil, refuse(http.StatusNotFound, "auth: Role %s does not exist.", missing)
		}
		return http.StatusOK, shown, nil
	case http.MethodDelete:
		if users.Enabled() && name == rootUser {
			return 0, nil, refuse(http.StatusForbidden, "auth: Cannot delete root user while auth is enabled.")
		}
		err := h.change(r.Context(), []*commandpb.AuthChange{{Op: commandpb.AuthChange_DELETE_USER, User: name}})
		if fault.Of(err) == fault.UserNotFound {
			err = refuse(http.StatusNotFound, "auth: User %s does not exist", name)
		}
		return http.StatusOK, nil, err
	}

	var q user
	if err := readJSON(r, &q); err != nil {
		return 0, nil, err
	}
	noted := q
	noted.Password = ""
	noteRequest(r.Context(), noted)
	changes := len(q.Grant)+len(q.Revoke) > 0
	switch {
	case q.User != name:
		return 0, nil, refuse(http.StatusBadRequest, "User JSON name does not match the name in the URL")
	case changes && len(q.Roles) > 0:
		return 0, nil, refuse(http.StatusBadRequest, "User JSON contains both roles and grant/revoke")
	case changes && !exists:
		return 0, nil, noUser(name)
	case exists && len(q.Roles) == 0:
		return h.updateUser(r.Context(), u, &q)
	}
	return h.createUser(r.Context(), &q, exists)
}

func noUser(name string) error {
	return refuse(http.StatusNotFound, "auth: User %s does not exist.", name)
}

// createUser responds with status 200 if the client names roles, as etcd does.
func (h *Handler) createUser(ctx context.Context, q *user, exists bool) (int, any, error) {
	taken := refuse(http.StatusConflict, "auth: User %s already exists.", q.User)
	switch {
	case q.Password == "":
		return 0, nil, refuse(http.StatusBadRequest, "auth: Cannot create user %s with an empty password", q.User)
	case exists:
		return 0, nil, taken
	}
	status := http.StatusCreated
	if len(q.Roles) > 0 {
		status = http.StatusOK
	}
	if q.User == rootUser && !slices.Contains(q.Roles, state.RootRole) {
		q.Roles = append(q.Roles, state.RootRole)
	}
	hash, err := h.hash(ctx, q.Password)
	if err != nil {
		return 0, nil, err
	}
	changes := []*commandpb.AuthChange{{Op: commandpb.AuthChange_ADD_USER, User: q.User, PasswordHash: hash}}
	if len(q.Roles) > 0 {
		changes = append(changes, &commandpb.AuthChange{Op: commandpb.AuthChange_SET_ROLES, User: q.User, Roles: q.Roles})
	}
	if err = h.change(ctx, changes); fault.Of(err) == fault.UserExists {
		err = taken
	}
	return status, user{User: q.User, Roles: q.Roles}, err
}

func (h *Handler) hash(ctx context.Context, password string) (string, error) {
	hash, err := h.options.Passwords.Hash(ctx, password)
	if fault.Of(err) == fault.PasswordTooLong {
		err = refuse(http.StatusBadRequest, "%s", fault.PasswordTooLong.Text)
	}
	return hash, err
}

// updateUser changes the password and the roles of a user.
func (h *Handler) updateUser(ctx context.Context, u state.User, q *user) (int, any, error) {
	old := rolesOf(u)
	roles := slices.Clone(old)
	var changes []*commandpb.AuthChange
	for _, name := range q.Grant {
		if slices.Contains(roles, name) {
			return 0, nil, refuse(http.StatusConflict, "auth: Granting duplicate role %s for user %s", name, u.Name)
		}
		roles = append(roles, name)
		changes = append(changes, grantRole(u.Name, name))
	}
	for _, name := range q.Revoke {
		i := slices.Index(roles, name)
		if i < 0 {
			return 0, nil, refuse(http.StatusConflict, "auth: Revoking ungranted role %s for user %s", name, u.Name)
		}
		roles = slices.Delete(roles, i, i+1)
		if u.Name != rootUser || name != state.RootRole { // etcd accepts that, too, and changes nothing
			changes = append(changes, &commandpb.AuthChange{Op: commandpb.AuthChange_REVOKE_ROLE, User: u.Name, Role: name})
		}
	}
	slices.Sort(roles)
	if q.Password != "" {
		hash, err := h.hash(ctx, q.Password)
		if err != nil {
			return 0, nil, err
		}
		changes = append(changes, &commandpb.AuthChange{Op: commandpb.AuthChange_CHANGE_PASSWORD, User: u.Name, PasswordHash: hash})
	}
	if q.Password == "" && slices.Equal(roles, old) {
		return 0, nil, refuse(http.StatusBadRequest, "auth: User not updated. Use grant/revoke/password to update the user.")
	}
	err := h.change(ctx, changes)
	if fault.Of(err) == fault.RoleNotFound {
		// Only this API grants roles that do not exist, and only by setting all.
		all := rolesOf(state.User{Name: u.Name, Roles: roles})
		set := &commandpb.AuthChange{Op: commandpb.AuthChange_SET_ROLES, User: u.Name, Roles: all}
		changes = slices.DeleteFunc(changes, func(c *commandpb.AuthChange) bool { return c.Op != commandpb.AuthChange_CHANGE_PASSWORD })
		err = h.change(ctx, append(changes, set))
	}
	return http.StatusOK, user{User: u.Name, Roles: append([]string{}, roles...)}, err
}

func grantRole(user, role string) *commandpb.AuthChange {
	return &commandpb.AuthChange{Op: commandpb.AuthChange_GRANT_ROLE, User: user, Role: role}
}

func listRoles(_ *http.Request, view *state.View, _ string) (int, any, error) {
	list := struct {
		Roles []role `json:"roles"`
	}{Roles: []role{rootRole}}
	for _, r := range view.Users().Roles() {
		if r.Name != state.RootRole {
			list.Roles = append(list.Roles, shownRole(r))
		}
	}
	slices.SortFunc(list.Roles, func(a, b role) int { return strings.Compare(a.Role, b.Role) })
	return http.StatusOK, list, nil
}

// findRole returns a role, which exists without being created if it is built in.
func findRole(users *state.Users, name string) (role, bool) {
	if name == state.RootRole {
		return rootRole, true
	}
	r, ok := users.Role(name)
	r.Name = name
	return shownRole(r), ok || state.BuiltInRole(name)
}

func (h *Handler) role(r *http.Request, view *state.View, name string) (int, any, error) {
	isRoot := refuse(http.StatusForbidden, "auth: Cannot modify role %s: is root role.", name)
	switch r.Method {
	case http.MethodGet:
		found, ok := findRole(view.Users(), name)
		if !ok {
			return 0, nil, noRole(name)
		}
		return http.StatusOK, found, nil
	case http.MethodDelete:
		if name == state.RootRole {
			return 0, nil, isRoot
		}
		err := h.change(r.Context(), []*commandpb.AuthChange{{Op: commandpb.AuthChange_DELETE_ROLE, Role: name}})
		if fault.Of(err) == fault.RoleNotFound {
			err = refuse(http.StatusNotFound, "auth: Role %s doesn't exist.", name)
		}
		return http.StatusOK, nil, err
	}

	var q role
	if err := readJSON(r, &q); err != nil {
		return 0, nil, err
	}
	noteRequest(r.Context(), q)
	old, exists := view.Users().Role(name)
	changes := !q.Grant.empty() || !q.Revoke.empty()
	switch {
	case q.Role != name:
		return 0, nil, refuse(http.StatusBadRequest, "Role JSON name does not match the name in the URL")
	case changes && !q.Permissions.empty():
		return 0, nil, refuse(http.StatusBadRequest, "Role JSON contains both permissions and grant/revoke")
	case name == state.RootRole:
		return 0, nil, isRoot
	case changes && !exists:
		return 0, nil, noRole(name)
	case changes:
		return h.updateRole(r.Context(), shownRole(old), &q)
	}
	err := h.change(r.Context(), newRole(name, q.Permissions.KV))
	if fault.Of(err) == fault.RoleExists {
		err = refuse(http.StatusConflict, "auth: Role %s already exists.", name)
	}
	return http.StatusCreated, role{Role: name, Permissions: q.Permissions}, emptyPattern(err)
}

func noRole(name string) error {
	return refuse(http.StatusNotFound, "auth: Role %s does not exist.", name)
}

// newRole returns the changes that create a role. If its name is guest, clients without
// credentials have its rights.
func newRole(name string, kv patterns) []*commandpb.AuthChange {
	add := &commandpb.AuthChange{Op: commandpb.AuthChange_ADD_ROLE, Role: name, Guest: true}
	return append([]*commandpb.AuthChange{add}, patterns{}.changesTo(name, kv)...)
}

// updateRole grants and revokes patterns. Revoking one that the role does not have is not an error.
func (h *Handler) updateRole(ctx context.Context, old role, q *role) (int, any, error) {
	if q.Grant == nil {
		q.Grant = new(permissions)
	}
	if q.Revoke == nil {
		q.Revoke = new(permissions)
	}
	next := old
	var err error
	if next.Permissions.KV.Read, err = merge(authpb.READ, old.Permissions.KV.Read, q.Grant.KV.Read, q.Revoke.KV.Read); err != nil {
		return 0, nil, err
	}
	if next.Permissions.KV.Write, err = merge(authpb.WRITE, old.Permissions.KV.Write, q.Grant.KV.Write, q.Revoke.KV.Write); err != nil {
		return 0, nil, err
	}
	changes := old.Permissions.KV.changesTo(old.Role, next.Permissions.KV)
	if len(changes) == 0 {
		return 0, nil, refuse(http.StatusBadRequest, "auth: Role not updated. Use grant/revoke to update the role.")
	}
	return http.StatusOK, next, emptyPattern(h.change(ctx, changes))
}

// merge returns a list of patterns after changes.
func merge(right authpb.Permission_Type, old, grant, revoke []string) ([]string, error) {
	list := append([]string{}, old...)
	for _, pattern := range grant {
		if slices.Contains(list, pattern) {
			return nil, refuse(http.StatusConflict, "auth: Granting duplicate %s permission %s", strings.ToLower(right.String()), pattern)
		}
		list = append(list, pattern)
	}
	list = slices.DeleteFunc(list, func(pattern string) bool { return slices.Contains(revoke, pattern) })
	slices.Sort(list)
	return list, nil
}

// emptyPattern replaces the error of the only pattern that is not valid.
func emptyPattern(err error) error {
	if fault.Of(err) == fault.InvalidAuthMgmt {
		return refuse(http.StatusBadRequest, "auth: A pattern must not be empty.")
	}
	return err
}

// readJSON decodes the body of a request into v.
func readJSON(r *http.Request, v any) error {
	body, err := io.ReadAll(io.LimitReader(r.Body, bodyBytesMax+1))
	if err != nil || len(body) > bodyBytesMax || !lists.FitJSON(body, lists.ElementsMax) || json.Unmarshal(body, v) != nil {
		return refuse(http.StatusBadRequest, "Invalid JSON in request body.")
	}
	return nil
}
