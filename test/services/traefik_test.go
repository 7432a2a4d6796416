//go:build process && unix

package services

import (
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv/port"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestPrograms_TraefikReadsAppliedKeysLikeTheFile(t *testing.T) {
	need(t, "traefik")
	n := cluster.Start(t, cluster.Options{}).User()
	backend := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, r.URL.Path, " ", r.Header.Get("X-Tier"))
	}))
	defer backend.Close()
	file := writeFile(t, t.TempDir(), "dynamic.yaml", `
http:
  routers:
    secure:
      rule: PathPrefix("/secure")
      service: shop
      middlewares: [strip, tag]
      tls: {}
    plain:
      rule: PathPrefix("/plain")
      service: shop
  middlewares:
    strip:
      stripPrefix:
        prefixes: [/unused, /secure]
    tag:
      headers:
        customRequestHeaders: {X-Tier: "007"}
  services:
    shop:
      loadBalancer:
        servers:
          - url: `+backend.URL+"\n")
	n.Run("apply " + file + " traefik/")

	// Traefik generates a self-signed certificate.
	transport := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
	defer transport.CloseIdleConnections()
	get := func(url string) string {
		r, err := (&http.Client{Transport: transport, Timeout: time.Minute}).Get(url)
		if err != nil {
			return err.Error()
		}
		defer r.Body.Close()
		body, _ := io.ReadAll(r.Body)
		return fmt.Sprint(r.StatusCode, " ", string(body))
	}
	const notFound = "404 404 page not found\n"
	for _, provider := range []string{"file.filename=" + file, "etcd.endpoints=" + n.Addr()} {
		addr := port.Free(t)
		daemon(t, "traefik", "--entrypoints.web.address="+addr, "--global.checknewversion=false",
			"--providers."+provider)
		wait.For(t, provider, func() bool { return get("http://"+addr+"/plain/a") == "200 /plain/a " })
		for url, want := range map[string]string{
			"https://" + addr + "/secure/a": "200 /a 007",
			"http://" + addr + "/secure/a":  notFound,
			"https://" + addr + "/plain/a":  notFound,
		} {
			if got := get(url); got != want {
				t.Errorf("%s: %s returns %q, want %q", provider, url, got, want)
			}
		}
	}
}
