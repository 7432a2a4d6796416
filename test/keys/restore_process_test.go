//go:build process && unix

package keys

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"sync"
	"testing"

	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/proxy"
	"github.com/kvorum/kvorum/internal/testenv/proxytest"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// The backup has the whole store, so its folder of that name belongs to someone else.
func TestRestorePrefix_RefusesABackupBehindANamespace(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{})
	member, snapshot := c.User(), filepath.Join(c.TempDir(), "state.db")
	member.RunAll("put /config/a outside", "put /shop/config/a saved", "snapshot save "+snapshot, "put /shop/config/a changed")

	shop := member.ViaProxy("/shop")
	shop.Exits(1, "Connect to a member", "restore-prefix /config/ --backup "+snapshot)
	for _, status := range []int{http.StatusNotFound, http.StatusBadGateway} {
		onlyGRPC(t, shop, status).Exits(1, "Connect to a member", "restore-prefix /config/ --backup "+snapshot)
	}
	chained := member.At("http://" + proxytest.Start(t, proxy.Options{Endpoints: shop.Endpoints}))
	chained.Exits(1, "Connect to a member", "restore-prefix /config/ --backup "+snapshot)
	shop.Exits(0, "changed", "get /config/a")

	member.ViaProxy("").Run("restore-prefix /shop/config/ --backup " + snapshot)
	shop.Exits(0, "saved", "get /config/a")
}

// Like etcd, a member with --console=off has no HTTP API.
func TestRestorePrefix_FromABackupNeedsNoHTTPAPI(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Flags: []string{"--console=off"}})
	member, snapshot := c.User(), filepath.Join(c.TempDir(), "state.db")
	member.RunAll("put /config/a saved", "snapshot save "+snapshot)
	for _, u := range []cluster.User{member, onlyGRPC(t, member, http.StatusBadGateway), member.ViaProxy("")} {
		member.Run("put /config/a changed")
		u.Exits(0, "Restored 1 key", "restore-prefix /config/ --backup "+snapshot)
	}
}

func TestRestorePrefix_FromABackupAcceptsAnOwnFolderWithoutItsSlash(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{})
	snapshot := filepath.Join(c.TempDir(), "state.db")
	c.User().RunAll("put /app/a saved", "put /apple saved", "snapshot save "+snapshot, "put /app/a changed", "put /apple changed")
	c.EnableUsers(map[string][]string{"ann": {"readwrite /app/ --prefix"}})
	root := c.Admin()

	root.As("ann").Exits(0, `only the folder "/app/"`, "restore-prefix /app --backup "+snapshot)
	root.Exits(0, "saved\nchanged\n", "get /app --prefix --print-value-only")
	root.As("ann").Exits(int(exit.Permission), "permission denied", "restore-prefix /ap --backup "+snapshot)
}

// onlyGRPC returns a user behind a load balancer that forwards HTTP/2, and responds to HTTP/1.1 with a status.
func onlyGRPC(t *testing.T, u cluster.User, status int) cluster.User {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	cluster.Must(t, err)
	serve := func(conn net.Conn) {
		defer conn.Close()
		in := bufio.NewReader(conn)
		if start, _ := in.Peek(4); string(start) != "PRI " {
			_, _ = http.ReadRequest(in)
			fmt.Fprintf(conn, "HTTP/1.1 %d %s\r\nConnection: close\r\n\r\n", status, http.StatusText(status))
			return
		}
		server, err := net.Dial("tcp", u.Addr())
		if err != nil {
			t.Error(err)
			return
		}
		var responses sync.WaitGroup
		responses.Go(func() { _, _ = io.Copy(conn, server) })
		_, _ = io.Copy(server, in)
		server.Close()
		responses.Wait()
	}
	var serving sync.WaitGroup
	serving.Go(func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			serving.Go(func() { serve(conn) })
		}
	})
	t.Cleanup(func() { l.Close(); serving.Wait() })
	return u.At("http://" + l.Addr().String())
}
