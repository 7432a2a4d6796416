package browser

import (
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/kvorumtest"
	"github.com/kvorum/kvorum/test/wait"
)

func TestAccess_ShowsASuspension(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	enableAuth(t, cluster.Client())
	url := cluster.Endpoints()[0]
	api := apiclient.New(apiclient.Options{
		Endpoints: []apiclient.Endpoint{{Network: "tcp", Address: strings.TrimPrefix(url, "http://")}},
		Login:     coord.NewLogin("root", "rootpw"),
	})
	defer api.Close()
	wait.For(t, "the suspension", func() bool {
		_, err := api.Do(t.Context(), apiclient.Request{
			Method: "PUT", Path: "suspensions", Query: map[string][]string{"user": {"kim"}},
		})
		return err == nil
	})
	p := open(t, url, "#/access?user=kim&key=/config/colour")
	p.signIn("root")
	p.sees("The user kim is suspended.")
	p.sees("No access")
}

func TestAccess_OpensWithAKeyOfTheUser(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	enableAuth(t, cluster.Client())
	p := open(t, cluster.Endpoints()[0], "#/access")
	p.signIn("kim")
	p.await("the user's folder", `document.querySelector('input[aria-label=Key]').value === '/config/'`)
	p.seesNo("No access")
}
