package keys

import (
	"encoding/json"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/test/internal/cluster"
)

// monitorName is a user name that must not reach a terminal as it is.
const monitorName = "m\x1b[2Jon"

// addTeam enables authentication. The user ann may write all keys, and monitorName has the role system:monitor.
func addTeam(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	c.EnableUsers(map[string][]string{"ann": nil})
	store, ctx := c.Store(), t.Context()
	must(t, errorOf(store.RoleGrantPermission(ctx, "ann", "\x00", "\x00", clientv3.PermissionType(clientv3.PermReadWrite))))
	must(t, errorOf(store.UserAdd(ctx, monitorName, cluster.Password)))
	must(t, errorOf(store.UserGrantRole(ctx, monitorName, "system:monitor")))
}

// raw sends a request to any API. The v2 API takes a password, and the others a token.
func raw(u cluster.User, method, path, body string) (status int, text string) {
	switch {
	case strings.HasPrefix(path, "/v2/"):
		u = u.With("Content-Type", "application/x-www-form-urlencoded")
	case u.Name != "":
		credentials, _ := json.Marshal(map[string]string{"name": u.Name, "password": cluster.Password}) // strings always encode
		u = u.As("")
		u = u.With("Authorization", u.Send("POST /v3/auth/authenticate", string(credentials)).Field("token"))
	}
	r := u.Send(method+" "+path, body)
	return r.Status, r.Body
}
