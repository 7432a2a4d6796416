package api

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// basic sends a request to the v2 API with a user and a password, separated by a colon. An
// empty text means a request without credentials. It returns the status and the body.
func (m *member) basic(t *testing.T, credentials, method, path, body string) (int, string) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, m.url+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	if user, password, ok := strings.Cut(credentials, ":"); ok {
		r.SetBasicAuth(user, password)
	} else if credentials != "" {
		r.Header.Set("Authorization", credentials)
	}
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	if strings.HasPrefix(path, "/v2/members") {
		r.Header.Set("Content-Type", "application/json")
	}
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	response, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	identified := strings.HasPrefix(path, "/v2/keys") || resp.StatusCode != 401 && !strings.Contains(string(response), "Invalid path")
	if (resp.Header.Get("X-Etcd-Cluster-Id") != "") != identified {
		t.Errorf("%s %s: %d with the headers %v", method, path, resp.StatusCode, resp.Header)
	}
	// Browsers and many HTTP libraries send a password only after this challenge.
	if challenged := strings.HasPrefix(resp.Header.Get("WWW-Authenticate"), "Basic "); challenged != (resp.StatusCode == 401) {
		t.Errorf("%s %s: %d with the headers %v", method, path, resp.StatusCode, resp.Header)
	}
	return resp.StatusCode, string(response)
}

type v2Step struct {
	credentials, method, path, body string
	status                          int
	response                        string
}

func (m *member) steps(t *testing.T, steps []v2Step) {
	t.Helper()
	for _, s := range steps {
		if s.response != "" && (s.status < 300 || strings.HasPrefix(s.path, "/v2/keys")) {
			s.response += "\n"
		}
		if status, response := m.basic(t, s.credentials, s.method, s.path, s.body); status != s.status || response != s.response {
			t.Errorf("%s %s %s %s:\n%d %s\nwant %d %s", s.credentials, s.method, s.path, s.body, status, response, s.status, s.response)
		}
	}
}

const (
	rootRoleJSON = `{"role":"root","permissions":{"kv":{"read":["/*"],"write":["/*"]}}}`
	noAccess     = `{"errorCode":110,"message":"The request requires user authentication","cause":"Insufficient credentials","index":0}`
	noAdmin      = `{"message":"Insufficient credentials"}`
)

func message(text string) string { return `{"message":"` + text + `"}` }

// The responses are those of etcd 3.4.
func TestV2Auth_Users(t *testing.T) {
	m := newMember(t, Options{Requests: fastLogins})
	const users, alice = "/v2/auth/users", "/v2/auth/users/alice"
	m.steps(t, []v2Step{
		{"", "GET", users, "", 200, `{"users":null}`},
		{"", "PUT", alice, `{"user":"alice","password":"pw"}`, 201, `{"user":"alice","roles":null}`},
		{"", "GET", alice, "", 200, `{"user":"alice"}`},
		{"", "GET", alice + "/", "", 200, `{"user":"alice"}`},
		{"", "PUT", alice, `{"user":"alice","password":"other"}`, 200, `{"user":"alice","roles":[]}`},
		{"", "PUT", alice, `{"user":"alice","password":"pw","roles":["r1"]}`, 409, message("auth: User alice already exists.")},
		{"", "PUT", alice, `{"user":"alice"}`, 400, message("auth: User not updated. Use grant/revoke/password to update the user.")},
		{"", "PUT", alice, `{"user":"alice","grant":["r2","r1"]}`, 200, `{"user":"alice","roles":["r1","r2"]}`},
		{"", "PUT", alice, `{"user":"alice","grant":["r2"]}`, 409, message("auth: Granting duplicate role r2 for user alice")},
		{"", "PUT", alice, `{"user":"alice","revoke":["r3"]}`, 409, message("auth: Revoking ungranted role r3 for user alice")},
		{"", "GET", alice, "", 404, message("auth: Role r1 does not exist.")},
		{"", "GET", users + "/", "", 200, `{"users":[{"user":"alice"}]}`},
		{"", "PUT", "/v2/auth/roles/r1", `{"role":"r1","permissions":{"kv":{"read":["/a/*"],"write":["/a/w"]}}}`, 201,
			`{"role":"r1","permissions":{"kv":{"read":["/a/*"],"write":["/a/w"]}}}`},
		{"", "GET", users, "", 200, `{"users":[{"user":"alice","roles":[{"role":"r1","permissions":{"kv":{"read":["/a/*"],"write":["/a/w"]}}}]}]}`},
		{"", "PUT", alice, `{"user":"alice","revoke":["r2"]}`, 200, `{"user":"alice","roles":["r1"]}`},
		{"", "GET", alice, "", 200, `{"user":"alice","roles":[{"role":"r1","permissions":{"kv":{"read":["/a/*"],"write":["/a/w"]}}}]}`},
		{"", "PUT", users + "/bob", `{"user":"bob","password":"pw","roles":["r2","r1"]}`, 200, `{"user":"bob","roles":["r2","r1"]}`},
		{"", "PUT", users + "/bob", `{"user":"bob","roles":["r1"],"revoke":["r1"]}`, 400, message("User JSON contains both roles and grant/revoke")},
		{"", "PUT", users + "/eve", `{"user":"eve","revoke":["r1"]}`, 404, message("auth: User eve does not exist.")},
		{"", "PUT", users + "/eve", `{"user":"eve"}`, 400, message("auth: Cannot create user eve with an empty password")},
		{"", "PUT", users + "/eve", `{"user":"eve"`, 400, message("Invalid JSON in request body.")},
		{"", "PUT", users + "/eve", `{"user":"bob"}`, 400, message("User JSON name does not match the name in the URL")},
		{"", "GET", users + "/eve", "", 404, message("auth: User eve does not exist.")},
		{"", "DELETE", users + "/eve", "", 404, message("auth: User eve does not exist")},
		{"", "DELETE", users + "/bob", "", 200, ""},
		{"", "GET", users + "/bob/x", "", 400, message("Invalid path")},
		{"", "PUT", users + "/root", `{"user":"root","password":"pw"}`, 201, `{"user":"root","roles":["root"]}`},
		{"", "GET", users + "/root", "", 200, `{"user":"root","roles":[` + rootRoleJSON + `]}`},
	})
}

func TestV2Auth_Roles(t *testing.T) {
	m := newMember(t, Options{Requests: fastLogins})
	const roles, r1 = "/v2/auth/roles", "/v2/auth/roles/r1"
	m.steps(t, []v2Step{
		{"", "GET", roles, "", 200, `{"roles":[` + rootRoleJSON + `]}`},
		{"", "PUT", r1, `{"role":"r1"}`, 201, `{"role":"r1","permissions":{"kv":{"read":null,"write":null}}}`},
		{"", "PUT", r1, `{"role":"r1"}`, 409, message("auth: Role r1 already exists.")},
		{"", "GET", r1, "", 200, `{"role":"r1","permissions":{"kv":{"read":null,"write":null}}}`},
		{"", "PUT", r1, `{"role":"r1","grant":{"kv":{"read":["/b","/a/*"]}}}`, 200, `{"role":"r1","permissions":{"kv":{"read":["/a/*","/b"],"write":[]}}}`},
		{"", "PUT", r1, `{"role":"r1","grant":{"kv":{"read":["/b"]}}}`, 409, message("auth: Granting duplicate read permission /b")},
		{"", "PUT", r1, `{"role":"r1","grant":{"kv":{"write":["/b"]}},"revoke":{"kv":{"read":["/a/*","/none"]}}}`, 200,
			`{"role":"r1","permissions":{"kv":{"read":["/b"],"write":["/b"]}}}`},
		{"", "PUT", r1, `{"role":"r1","grant":{"kv":{"write":["/b"]}}}`, 409, message("auth: Granting duplicate write permission /b")},
		{"", "PUT", r1, `{"role":"r1","revoke":{"kv":{"read":["/b"]}}}`, 200, `{"role":"r1","permissions":{"kv":{"read":[],"write":["/b"]}}}`},
		{"", "PUT", r1, `{"role":"r1","revoke":{"kv":{"read":["/b"]}}}`, 400, message("auth: Role not updated. Use grant/revoke to update the role.")},
		{"", "PUT", r1, `{"role":"r1","permissions":{"kv":{"read":["/b"]}},"revoke":{"kv":{"read":["/b"]}}}`, 400, message("Role JSON contains both permissions and grant/revoke")},
		{"", "PUT", r1, `{"role":"r2"}`, 400, message("Role JSON name does not match the name in the URL")},
		{"", "PUT", r1, `r1`, 400, message("Invalid JSON in request body.")},
		{"", "PUT", roles + "/none", `{"role":"none","grant":{"kv":{"read":["/b"]}}}`, 404, message("auth: Role none does not exist.")},
		{"", "GET", roles + "/none", "", 404, message("auth: Role none does not exist.")},
		{"", "DELETE", roles + "/none", "", 404, message("auth: Role none doesn't exist.")},
		{"", "PUT", roles + "/root", `{"role":"root"}`, 403, message("auth: Cannot modify role root: is root role.")},
		{"", "DELETE", roles + "/root", "", 403, message("auth: Cannot modify role root: is root role.")},
		{"", "GET", roles + "/", "", 200, `{"roles":[{"role":"r1","permissions":{"kv":{"read":[],"write":["/b"]}}},` + rootRoleJSON + `]}`},
		{"", "DELETE", r1, "", 200, ""},
		{"", "GET", roles + "/r1/x", "", 400, message("Invalid path")},
	})
}

// Enabling leaves the keys open until the permissions of guests are revoked.
func TestV2Auth_Enable(t *testing.T) {
	m := newMember(t, Options{Requests: fastLogins})
	const enable, root = "/v2/auth/enable", "root:pw:with:colons"
	m.steps(t, []v2Step{
		{"", "GET", enable, "", 200, `{"enabled":false}`},
		{"", "PUT", enable, "", 409, message("auth: No root user available, please create one")},
		{"", "DELETE", enable, "", 409, message("auth: already disabled")},
		{"", "PUT", "/v2/auth/users/root", `{"user":"root","password":"pw:with:colons"}`, 201, `{"user":"root","roles":["root"]}`},
		{"", "PUT", enable, "", 200, ""},
		{"", "GET", enable, "", 200, `{"enabled":true}`},
		{root, "PUT", enable, "", 409, message("auth: already enabled")},
		{root, "DELETE", "/v2/auth/users/root", "", 403, message("auth: Cannot delete root user while auth is enabled.")},
		{root, "PUT", "/v2/auth/users/root", `{"user":"root","revoke":["root"]}`, 200, `{"user":"root","roles":[]}`},
		{root, "GET", "/v2/auth/roles/guest", "", 200, `{"role":"guest","permissions":{"kv":{"read":["/*"],"write":["/*"]}}}`},

		{"", "PUT", "/v2/keys/a", "value=1", 201, `{"action":"set","node":{"key":"/a","value":"1","modifiedIndex":2,"createdIndex":2}}`},
		{"", "GET", "/v2/keys/", "", 200, `{"action":"get","node":{"dir":true,"nodes":[{"key":"/a","value":"1","modifiedIndex":2,"createdIndex":2}]}}`},
		{"", "GET", "/v2/keys", "", 401, noAccess},
		{root, "PUT", "/v2/auth/roles/guest", `{"role":"guest","revoke":{"kv":{"write":["/*"]}}}`, 200, `{"role":"guest","permissions":{"kv":{"read":["/*"],"write":[]}}}`},
		{"", "PUT", "/v2/keys/a", "value=2", 401, noAccess},
		{"", "GET", "/v2/keys/a", "", 200, `{"action":"get","node":{"key":"/a","value":"1","modifiedIndex":2,"createdIndex":2}}`},
		{root, "DELETE", "/v2/auth/roles/guest", "", 200, ""},
		{"", "GET", "/v2/keys/a", "", 401, noAccess},

		// Only root may see or change users and roles.
		{root, "PUT", "/v2/auth/users/bob", `{"user":"bob","password":"pw"}`, 201, `{"user":"bob","roles":null}`},
		{"bob:pw", "GET", "/v2/auth/users/bob", "", 401, noAdmin},
		{"bob:pw", "GET", "/v2/auth/users", "", 401, noAdmin},
		{"bob:pw", "PUT", "/v2/auth/users/bob", `{"user":"bob","grant":["root"]}`, 401, noAdmin},
		{"bob:pw", "GET", "/v2/auth/roles", "", 401, noAdmin},
		{"bob:pw", "DELETE", "/v2/auth/roles/guest", "", 401, noAdmin},
		{"bob:pw", "DELETE", enable, "", 401, noAdmin},
		{"bob:pw", "POST", "/v2/members", `{"peerURLs":["http://127.0.0.1:7"]}`, 401, noAdmin},
		{"bob:pw", "DELETE", "/v2/members/1", "", 401, noAdmin},
		{"", "DELETE", "/v2/members/1", "", 401, noAdmin},
		{root, "DELETE", "/v2/members/1", "", 404, message("No such member: 1")},
		{"", "GET", enable, "", 200, `{"enabled":true}`},
		{root, "DELETE", enable, "", 200, ""},
		{"", "GET", "/v2/auth/users/bob", "", 200, `{"user":"bob"}`},
	})
	for _, path := range []string{"/v2/members", "/v2/machines", "/v2/stats/self", "/v2/stats/store", "/version", "/health"} {
		if status, body := m.v2(t, "GET", path, ""); status != 200 {
			t.Errorf("%s without credentials: %d %s", path, status, body)
		}
	}
}

// secureV2 creates users and enables authentication without a role guest.
func secureV2(t *testing.T, m *member) {
	t.Helper()
	for _, s := range []struct{ path, body string }{
		{"users/root", `{"user":"root","password":"pw"}`},
		{"roles/r", `{"role":"r","permissions":{"kv":{"read":["/a/*","/x","/pre*"],"write":["/a/*","/x"]}}}`},
		{"users/alice", `{"user":"alice","password":"pw","roles":["r"]}`},
		{"roles/guest", `{"role":"guest"}`},
		{"enable", ""},
	} {
		if status, body := m.basic(t, "", "PUT", "/v2/auth/"+s.path, s.body); status >= 300 {
			t.Fatalf("%s: %d %s", s.path, status, body)
		}
	}
	for _, key := range []string{"a/file", "a/dir/b", "x/below", "prefix", "other"} {
		if status, body := m.basic(t, "root:pw", "PUT", "/v2/keys/"+key, "value=1"); status != 201 {
			t.Fatalf("%s: %d %s", key, status, body)
		}
	}
}

// The path counts as it was sent, and so does all that the response contains.
func TestV2Auth_Keys(t *testing.T) {
	m := newMember(t, Options{Requests: fastLogins})
	secureV2(t, m)
	for _, c := range []struct {
		method, path, form string
		status             int
	}{
		{"GET", "/a/file", "", 200},
		{"GET", "/a/none", "", 404},
		{"GET", "/a/", "", 200},
		{"GET", "/a", "", 401},
		{"GET", "/a/?recursive=true", "", 200},
		{"GET", "/a/dir", "", 200},
		{"GET", "/prefix", "", 200},
		{"GET", "/pre", "", 404},
		{"GET", "/other", "", 401},
		{"GET", "/none", "", 401},
		{"GET", "/", "", 401},
		{"GET", "", "", 401},
		{"GET", "/x", "", 401}, // a directory, whose files are not permitted
		{"GET", "/x?recursive=true", "", 401},
		{"GET", "/x/below", "", 401},
		{"GET", "/other?wait=true", "", 401},
		{"GET", "/a?wait=true&recursive=true", "", 401},
		{"HEAD", "/a/file", "", 200},
		{"HEAD", "/other", "", 401},
		{"GET", "/a/file?recursive=maybe", "", 400},
		{"GET", "/other?recursive=maybe", "", 400}, // parameters come first

		{"PUT", "/a/new", "value=1", 201},
		{"PUT", "/a/new/", "value=2", 200},
		{"PUT", "/a/deep/er", "value=2", 201},
		{"PUT", "/a/new", "value=3&prevValue=2", 200},
		{"PUT", "/prefix", "value=1", 401},
		{"PUT", "/other", "value=1", 401},
		{"PUT", "/other", "value=1&prevValue=1", 401},
		{"POST", "/a/queue", "value=1", 201},
		{"POST", "/other", "value=1", 401},
		{"DELETE", "/a/new", "", 200},
		{"DELETE", "/a/deep?recursive=true", "", 200},
		{"DELETE", "/x?recursive=true", "", 401},
		{"DELETE", "/other", "", 401},
	} {
		if status, body := m.basic(t, "alice:pw", c.method, "/v2/keys"+c.path, c.form); status != c.status || status == 401 && c.method != "HEAD" && body != noAccess+"\n" {
			t.Errorf("%s %s %s: %d %s, want %d", c.method, c.path, c.form, status, body, c.status)
		}
	}
}

// A right for what is below a directory does not include a file in its place.
func TestV2Auth_FileInPlaceOfDirectory(t *testing.T) {
	m := newMember(t, Options{Requests: fastLogins})
	secureV2(t, m)
	for _, s := range []v2Step{
		{"root:pw", "DELETE", "/v2/keys/a?recursive=true", "", 200, ""},
		{"root:pw", "PUT", "/v2/keys/a", "value=secret", 201, ""},
		{"alice:pw", "GET", "/v2/keys/a/", "", 401, ""},
		{"alice:pw", "PUT", "/v2/keys/a/", "value=1", 401, ""},
		{"alice:pw", "PUT", "/v2/keys/a/", "value=1&prevValue=guess", 401, ""},
		{"alice:pw", "DELETE", "/v2/keys/a/?prevValue=guess", "", 401, ""},
		{"alice:pw", "DELETE", "/v2/keys/a/", "", 401, ""},
	} {
		if status, body := m.basic(t, s.credentials, s.method, s.path, s.body); status != s.status {
			t.Errorf("%s %s %s: %d %s", s.method, s.path, s.body, status, body)
		}
	}
}

// Wrong credentials do not become those of a guest.
func TestV2Auth_Credentials(t *testing.T) {
	m := newMember(t, Options{Requests: fastLogins})
	secureV2(t, m)
	if status, body := m.basic(t, "root:pw", "PUT", "/v2/auth/roles/guest", `{"role":"guest","grant":{"kv":{"read":["/other"]}}}`); status != 200 {
		t.Fatal(status, body)
	}
	login, err := pb.NewAuthClient(m.conn).Authenticate(t.Context(), &pb.AuthenticateRequest{Name: "alice", Password: "pw"})
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		credentials, path string
		status            int
	}{
		{"", "/other", 200},
		{"", "/a/file", 401},
		{"alice:pw", "/a/file", 200},
		{"alice:pw", "/other", 401},
		{"alice:wrong", "/other", 401},
		{"eve:pw", "/other", 401},
		{":", "/other", 401},
		{"Basic !", "/other", 401},
		{"Basic", "/other", 401},
		{"Digest x", "/other", 401},
		{"basic YWxpY2U6cHc=", "/a/file", 200}, // alice:pw
		{"Bearer " + login.Token, "/a/file", 200},
		{"Bearer " + login.Token, "/other", 401},
		{"Bearer " + login.Token + "x", "/other", 401},
		{login.Token, "/other", 401},
	} {
		if status, body := m.basic(t, c.credentials, "GET", "/v2/keys"+c.path, ""); status != c.status {
			t.Errorf("%s as %q: %d %s, want %d", c.path, c.credentials, status, body, c.status)
		}
	}
}

// Both APIs show the same users, and a role guest of the v3 API opens nothing.
func TestV2Auth_SharesUsersWithV3(t *testing.T) {
	m := newMember(t, Options{Requests: fastLogins})
	ctx, auth := t.Context(), pb.NewAuthClient(m.conn)
	for _, err := range []error{
		second(auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: "root", Password: "pw"})),
		second(auth.RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: "guest"})),
		second(auth.RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: "r"})),
		second(auth.RoleGrantPermission(ctx, grant("guest", "\x00", "\x00", 2))),
		second(auth.RoleGrantPermission(ctx, grant("r", "/a/", "/a0", 0))),
		second(auth.RoleGrantPermission(ctx, grant("r", "/w", "", 1))),
		second(auth.RoleGrantPermission(ctx, grant("r", "a", "c", 2))),
		second(auth.RoleGrantPermission(ctx, grant("r", "/star*", "", 0))),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	m.steps(t, []v2Step{
		{"", "GET", "/v2/auth/roles/guest", "", 200, `{"role":"guest","permissions":{"kv":{"read":["*"],"write":["*"]}}}`},
		{"", "GET", "/v2/auth/roles/r", "", 200,
			`{"role":"r","permissions":{"kv":{"read":["/a/*"],"write":["/w"]}},"ranges":{"read":[["/star*","/star*\u0000"],["a","c"]],"write":[["a","c"]]}}`},
		{"", "PUT", "/v2/auth/users/alice", `{"user":"alice","password":"pw","roles":["r","later"]}`, 200, `{"user":"alice","roles":["r","later"]}`},
		{"", "PUT", "/v2/auth/enable", "", 200, ""},
		{"", "GET", "/v2/keys/a", "", 401, noAccess},
	})
	users := m.machine.View().Users()
	if u, _ := users.User("root"); !users.Enabled() || !u.Has(state.RootRole) {
		t.Errorf("enabled: %v, with %+v", users.Enabled(), u)
	}
	if _, err := auth.Authenticate(ctx, &pb.AuthenticateRequest{Name: "alice", Password: "pw"}); err != nil {
		t.Errorf("alice logs in to the v3 API: %v", err)
	}
	before := users.Revision()
	m.steps(t, []v2Step{
		{"root:pw", "PUT", "/v2/auth/roles/r", `{"role":"r","grant":{"kv":{"read":["/w","/n*"]}},"revoke":{"kv":{"read":["/a/*"]}}}`, 200,
			`{"role":"r","permissions":{"kv":{"read":["/n*","/w"],"write":["/w"]}},"ranges":{"read":[["/star*","/star*\u0000"],["a","c"]],"write":[["a","c"]]}}`},
	})
	if after := m.machine.View().Users().Revision(); after != before+1 {
		t.Errorf("a request makes %d revisions", after-before)
	}
}

func second[T any](_ T, err error) error { return err }

func grant(role, key, end string, right authpb.Permission_Type) *pb.AuthRoleGrantPermissionRequest {
	return &pb.AuthRoleGrantPermissionRequest{Name: role, Perm: &authpb.Permission{Key: []byte(key), RangeEnd: []byte(end), PermType: right}}
}
