package members

import (
	"fmt"
	"net/http"
	"strings"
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

func TestGateway_ReadsAllRequestsOfAStream(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Proxy: true}, func(t *testing.T, c *cluster.Cluster) {
		lease, err := c.Store().Grant(within(t), 600)
		must(t, err)
		const renew = "POST /v3/lease/keepalive"
		request := fmt.Sprintf(`{"ID": "%d"}`, lease.ID)
		for _, u := range []cluster.User{c.Members[0].User(), c.Proxy.User()} {
			for _, padding := range []int{100, 1000, 20_000} { // buffered; read during the call; more than the limit of one request
				const count = 300
				r := u.Send(renew, strings.Repeat(request+strings.Repeat(" ", padding), count))
				if got := strings.Count(r.Body, `"TTL"`); got != count {
					t.Errorf("with %d bytes between them, %d of %d renewals were executed: %.200s", padding, got, count, r.Body)
				}
			}
			if r := u.Send(renew, request+strings.Repeat(" ", 5<<20)+request); !strings.Contains(r.Body, "too large") {
				t.Errorf("a request above the limit is not reported: %.200s", r.Body)
			}
		}
	})
}
