//go:build process

package docs

import (
	"encoding/base64"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/testenv"
)

// A describedRoute is an operation of docs/openapi.yaml with its method and path.
type describedRoute struct {
	method, path string
	operation
}

// describedRoutes returns the routes of docs/openapi.yaml, sorted by path.
func describedRoutes(t *testing.T) (all []describedRoute) {
	t.Helper()
	paths := operationsOf(t, []byte(read(t, "../../docs/openapi.yaml")))
	for _, path := range slices.Sorted(maps.Keys(paths)) {
		for _, method := range slices.Sorted(maps.Keys(paths[path])) {
			all = append(all, describedRoute{strings.ToUpper(method), path, paths[path][method]})
		}
	}
	return all
}

// TestRouteReference compares the list of routes in docs/reference/api.md with docs/openapi.yaml. The consistency of the routes is
// tested by TestCutOffMember_RoutesFailOrAreMarked in test/members.
func TestRouteReference(t *testing.T) {
	const page = "../../docs/reference/api.md"
	names := map[string][]string{} // by tag
	for _, r := range describedRoutes(t) {
		if !strings.Contains(read(t, page), "\n| "+r.Consistency+" | ") {
			t.Errorf("docs/reference/api.md does not explain the consistency %q", r.Consistency)
		}
		name, _, _ := strings.Cut(r.path[1:], "/")
		names[r.Tags[0]] = append(names[r.Tags[0]], name)
	}
	var rows strings.Builder
	for _, tag := range slices.Sorted(maps.Keys(names)) {
		rows.WriteString(indexRow(tag, slices.Compact(names[tag])))
	}
	checkGenerated(t, page, "routes", table(rows.String(), "tag", "paths"))
}

// TestRoutes_NeedTheDescribedPermission calls each route without a login, as a user without roles, and as a user who has
// exactly the described permission.
func TestRoutes_NeedTheDescribedPermission(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	r := newSecuredReader(t)
	users := map[string]string{} // by permission
	userWith := func(permissions []string) string {
		key := strings.Join(permissions, ",")
		if users[key] == "" {
			var matches [][]string // in the form that addUser takes
			for _, p := range permissions {
				if roles, ok := strings.CutPrefix(p, "role "); ok {
					matches = append(matches, []string{p, "role ", strings.Fields(roles)[0]})
				} else if p != route.AnyUser && p != route.NoLogin {
					matches = append(matches, []string{p, "", strings.ReplaceAll(p, "NAME", "name")})
				}
			}
			r.addUser(t, len(users), matches)
			users[key] = fmt.Sprint("user", len(users))
		}
		return users[key]
	}
	for _, row := range describedRoutes(t) {
		if row.method != http.MethodGet && slices.Contains([]string{"/session", "/password"}, row.path) {
			continue // their credentials are in the body
		}
		described := row.Permission[0]
		for _, c := range []struct {
			user   string
			denied bool
		}{
			{"", described != route.NoLogin},
			{userWith(nil), described != route.NoLogin && described != route.AnyUser},
			{userWith(row.Permission), false},
		} {
			if strings.HasPrefix(described, "role root") && !c.denied {
				continue // root may do everything, including what would disturb the other requests
			}
			status := r.call(t, row, c.user)
			if denied := status == http.StatusUnauthorized || status == http.StatusForbidden; denied != c.denied {
				t.Errorf("%s %s needs %q, but has status %d for the user %q", row.method, row.path, row.Permission, status, c.user)
			}
		}
	}
}

// call sends a request with the placeholders of the permissions as its parameters, and returns the status.
func (r *reader) call(t *testing.T, row describedRoute, user string) int {
	t.Helper()
	values := map[string]string{"name": "name", "key": "KEY", "prefix": "/FOLDER/", "fence": "name:1", "wait": "0", "receipt": "1-1-1"}
	path, query := row.path, url.Values{}
	for _, p := range row.Parameters {
		value, known := values[p.Name]
		if !known {
			value = "1"
		}
		if p.In == "path" {
			path = strings.Replace(path, "{"+p.Name+"}", value, 1)
		} else if p.In == "query" && (p.Required || known) {
			query.Set(p.Name, value)
		}
	}
	body := ""
	if row.ID == "releaseEdit" {
		body = fmt.Sprintf(`{"key": %q}`, base64.StdEncoding.EncodeToString([]byte("/FOLDER/a")))
	} else if row.ID == "enqueueBatch" {
		body = `{"jobs": [{}]}`
	}
	address := "http://" + r.server.ClientAddr + "/api/v1" + path + "?" + query.Encode()
	request, err := http.NewRequestWithContext(t.Context(), row.method, address, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	if user != "" {
		request.SetBasicAuth(user, "secret")
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	response.Body.Close()
	return response.StatusCode
}
