package members

import (
	"net/http"
	"testing"

	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestGateway_AcceptsTheTokenInEachHeader(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Secure: true, Proxy: true, Grants: []string{"read a"}}, func(t *testing.T, c *cluster.Cluster) {
		const get, key = "POST /v3/kv/range", `{"key": "YQ=="}`
		for _, u := range []cluster.User{c.Members[0].User(), c.Proxy.User()} {
			token := u.Want("POST /v3/auth/authenticate", `{"name": "app", "password": "pw"}`, http.StatusOK, "").Field("token")
			u.Want(get, key, http.StatusBadRequest, "user name is empty")
			for _, header := range []string{"Authorization", "Grpc-Metadata-Token", "Grpc-Metadata-Authorization"} {
				u.With(header, token).Want(get, key, http.StatusOK, "revision")
			}
			// The name of a certificate comes only from the gateway. The value is "root".
			u.With("Grpc-Metadata-Forwarded-Certificate-Bin", "cm9vdA==").Want(get, key, http.StatusBadRequest, "user name is empty")
		}
	})
}
