package services

import (
	"testing"

	"go.etcd.io/etcd/client/v3/naming/endpoints"

	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestHTTP_SharesKeysWithOtherPrograms(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		n := c.User()
		etcd := n.Etcd()
		resolver, err := endpoints.NewManager(etcd, "/kvorum/services/web")
		must(t, err)
		must(t, resolver.AddEndpoint(t.Context(), "/kvorum/services/web/go", endpoints.Endpoint{Addr: "10.0.0.9:80"}))
		for _, key := range []string{"web/text", "web.state/state", "web.drained/n1"} {
			_, err = etcd.Put(t.Context(), "/kvorum/services/"+key, "mine")
			must(t, err)
		}
		n.Want("PUT services/web/n1", "addr=10.0.0.1:80&ttl=600", 200, `"passing"`)
		lists(n, "web?all", "go:passing n1:passing")
		found, err := resolver.List(t.Context())
		must(t, err)
		if addr := found["/kvorum/services/web/n1"].Addr; addr != "10.0.0.1:80" || len(found) != 2 {
			t.Errorf("etcd's resolver finds %v", found)
		}
		before := n.Revision()
		for _, request := range []string{
			"PUT services/web/go", "DELETE services/web/go", "PUT services/web/go/drain", "PUT services/web/text",
			"PUT services/web/state", "DELETE services/web/state",
			"PUT services/web/n1/drain", "DELETE services/web/n1/drain",
		} {
			n.Want(request, "", 409, "another program")
		}
		if after := n.Revision(); after != before {
			t.Errorf("foreign keys were changed between the revisions %s and %s", before, after)
		}
	})
}

func TestRegistration_AcceptsTags(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		member := c.User()
		member.Want("PUT services/web/n1", `{"addr":"10.0.0.1:80","ttl":600,"tags":["a","b"]}`, 200, `"passing"`)
		member.Await("GET services/web", `"tags":["a","b"]`)
	})
}
