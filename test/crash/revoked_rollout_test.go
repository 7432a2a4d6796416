//go:build process

package crash

import (
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

func TestRevocation_EndsTheRolloutsOfACertificate(t *testing.T) {
	testenv.Full(t)
	m1 := trustCluster(t, "", "m1")[0]
	m1.sh("kvorum cert client root --dir lost")
	client := http.Client{Transport: &http.Transport{
		TLSClientConfig: clientTLS(t, m1.file("ca.crt"), filepath.Join(m1.home, "lost", "root")), DisableKeepAlives: true,
	}}
	post := func(path, body string) {
		r, err := client.Post(m1.url()+"/api/v1/"+path, "application/json", strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		defer r.Body.Close()
		if text, _ := io.ReadAll(r.Body); r.StatusCode != http.StatusOK {
			t.Fatalf("%s: %s", path, text)
		}
	}
	post("folder?prefix=/c/&machine=web1", "")
	post("releases/edit?prefix=/c/&stages=1:manual", `{"key":"L2MvYg==","message":"why"}`)
	m1.admin("cert revoke lost/root.crt")
	wait.For(t, "the end of the rollout", func() bool { return strings.Contains(m1.admin("release show /c/ 1"), "is revoked") })
}
