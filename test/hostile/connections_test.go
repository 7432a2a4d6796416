//go:build process

package hostile

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/authority"
	"github.com/kvorum/kvorum/internal/testenv/launch"
	"github.com/kvorum/kvorum/internal/testenv/port"
	"github.com/kvorum/kvorum/internal/testenv/process"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// TestConnections_Idle opens more connections than a member may have files
// while the member needs new files for its data.
func TestConnections_Idle(t *testing.T) {
	testenv.Campaign(t)
	const files = 400
	script := filepath.Join(t.TempDir(), "kvorum")
	text := fmt.Sprintf("#!/bin/sh\nulimit -n %d\nexec %s server \"$@\"\n", files, process.Binary(t))
	if err := os.WriteFile(script, []byte(text), 0o700); err != nil {
		t.Fatal(err)
	}
	for name, addr := range map[string]func(*process.Server) string{
		"client port": func(s *process.Server) string { return s.ClientAddr },
		"peer port":   func(s *process.Server) string { return s.PeerAddr },
	} {
		t.Run(name, func(t *testing.T) {
			v := start(t, options{binary: script})
			value := strings.Repeat("v", 1<<20)
			write := func() { // several tables
				for i := range 100 {
					ctx, cancel := context.WithTimeout(t.Context(), attempt)
					_, err := v.client.c.Put(ctx, fmt.Sprint("large/", i%10), value)
					cancel()
					if err != nil {
						t.Errorf("put %d: %v", i, err)
						return
					}
				}
			}
			write() // takes memory by itself
			v.mark()
			for range 2 * files {
				conn, err := net.DialTimeout("tcp", addr(v.servers[0]), time.Second)
				if err != nil {
					break
				}
				defer conn.Close()
				if name == "client port" { // a complete request, so that it stays open
					io.WriteString(conn, "GET /health HTTP/1.1\r\nHost: localhost\r\n\r\n")
				}
			}
			write()
			if _, err := pb.NewMaintenanceClient(v.client.c.ActiveConnection()).Defragment(t.Context(), &pb.DefragmentRequest{}); err != nil {
				t.Logf("defragment: %v", err)
			}
			v.survives()
		})
	}
}

// TestTLS_SilentHandshakes starts thousands of handshakes from two addresses,
// and measures a handshake from a third one.
func TestTLS_SilentHandshakes(t *testing.T) {
	testenv.Campaign(t)
	ca := authority.New(t, "clients")
	cert, key := ca.Issue("server").Files(t)
	v := start(t, options{cert: cert, key: key})
	addr := v.servers[0].ClientAddr
	for _, from := range []string{"127.0.0.2", "127.0.0.3"} {
		dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}, Timeout: time.Second}
		for range 2100 {
			conn, err := dialer.Dial("tcp", addr)
			if err != nil {
				break
			}
			defer conn.Close()
			io.WriteString(conn, "\x16\x03\x01") // the first bytes of a handshake
		}
	}
	worst := time.Duration(0)
	for range 20 {
		began := time.Now()
		dialer := &net.Dialer{Timeout: testTimeout}
		conn, err := tls.DialWithDialer(dialer, "tcp", addr, &tls.Config{InsecureSkipVerify: true})
		if err != nil {
			t.Errorf("handshake: %v", err)
			break
		}
		conn.Close()
		worst = max(worst, time.Since(began))
	}
	t.Logf("the longest of 20 handshakes took %v", worst)
	if worst > strictDelayMax { // the silent ones are cut off after 10 s
		t.Errorf("the handshake of another client took %v", worst)
	}
	v.survives()
}

// TestPeerPort_ClientCertificate connects to the peer port with a client
// certificate of the same authority.
func TestPeerPort_ClientCertificate(t *testing.T) {
	testenv.Campaign(t)
	ca := authority.New(t, "cluster")
	cert, key := ca.Issue("member").Files(t)
	addr := port.Free(t)
	v := start(t, options{flags: []string{
		"--listen-peer-urls=https://" + addr, "--initial-advertise-peer-urls=https://" + addr, "--initial-cluster=m1=https://" + addr,
		"--peer-cert-file=" + cert, "--peer-key-file=" + key, "--peer-trusted-ca-file=" + ca.File(), "--peer-client-cert-auth",
	}})
	for _, caller := range []struct {
		name   string
		usage  x509.ExtKeyUsage
		accept bool
	}{
		{"client", x509.ExtKeyUsageClientAuth, false},
		{"member", x509.ExtKeyUsageServerAuth, true},
	} {
		pair := ca.Issue(caller.name, func(c *x509.Certificate) {
			c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, caller.usage}
		})
		client := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{
			InsecureSkipVerify: true, Certificates: []tls.Certificate{pair.TLS(t)},
		}}}
		response, err := client.Get("https://" + addr + "/members")
		if err == nil {
			response.Body.Close()
		}
		client.CloseIdleConnections()
		if (err == nil) != caller.accept {
			t.Errorf("the peer port answers a %s's certificate with %v, %v", caller.name, response, err)
		}
	}
	t.Run("member add in clear text", func(t *testing.T) {
		// As with etcd, it is added. But it receives nothing.
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		if _, err := v.client.c.MemberAddAsLearner(t.Context(), []string{"http://" + l.Addr().String()}); err != nil {
			t.Fatal(err)
		}
		wait.For(t, "the reason in the log", func() bool { return strings.Contains(v.servers[0].Log(), "accepts TLS only") })
		_ = l.(*net.TCPListener).SetDeadline(time.Now().Add(time.Second))
		if conn, err := l.Accept(); err == nil {
			conn.Close()
			t.Error("a member without TLS is connected to a cluster with TLS")
		}
	})
	v.survives()
}

// TestStart_RefusesUnsafeSettings requires client certificates without naming
// an authority.
func TestStart_RefusesUnsafeSettings(t *testing.T) {
	testenv.Campaign(t)
	ca := authority.New(t, "clients")
	cert, key := ca.Issue("server").Files(t)
	binary := process.Binary(t) // may have to be built first
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	client, peer := port.Free(t), port.Free(t)
	server := exec.CommandContext(ctx, binary, "server", "--data-dir="+t.TempDir(), "--client-cert-auth",
		"--cert-file="+cert, "--key-file="+key, "--listen-client-urls=https://"+client, "--advertise-client-urls=https://"+client,
		"--listen-peer-urls=http://"+peer)
	output, err := server.CombinedOutput()
	if ctx.Err() != nil || err == nil {
		t.Errorf("starts with --client-cert-auth, but without --trusted-ca-file")
	}
	if !strings.Contains(string(output), "--trusted-ca-file") {
		t.Errorf("does not name the remedy:\n%.500s", output)
	}
}

// TestLog_IsPrivateAndEscaped checks the permissions of the write-ahead log in
// an existing directory, and control characters in the log of the server.
func TestLog_IsPrivateAndEscaped(t *testing.T) {
	testenv.Campaign(t)
	dir := filepath.Join(t.TempDir(), "wal")
	if err := os.Mkdir(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	v := start(t, options{flags: []string{"--wal-dir=" + dir, "--log-format=console"}})
	h := v.asUnknownMember(v.servers[0], channelUrgent)
	h.version, h.addresses = "\x1b[2Jcleared\nforged line", []string{"http://\x1b[2Jcleared\nforged:1"}
	if p := connectAs(t, v.servers[0], h); p != nil {
		p.finish()
	}
	h.cluster++
	h.text = "\x1b[2Jcleared\nforged line"
	connectAs(t, v.servers[0], h)
	v.during(100 * time.Millisecond)
	if log := v.servers[0].Log(); strings.ContainsRune(log, '\x1b') || strings.Contains(log, "\nforged") {
		t.Errorf("text of an unknown caller controls the terminal: %q", log)
	}
	err := filepath.WalkDir(dir, func(path string, e os.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		info, err := e.Info()
		if err == nil && info.Mode().Perm()&0o077 != 0 {
			t.Errorf("others may read %s: %v", e.Name(), info.Mode())
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	v.survives()
}

// TestProxy_KeepsNamespacesApart revokes a lease with keys of another
// namespace.
func TestProxy_KeepsNamespacesApart(t *testing.T) {
	testenv.Campaign(t)
	v := start(t, options{})
	lease, err := v.client.c.Grant(t.Context(), 3600)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := v.client.c.Put(t.Context(), "other/key", "x", clientv3.WithLease(lease.ID)); err != nil {
		t.Fatal(err)
	}
	addr := port.Free(t)
	launch.Start(t, exec.Command(process.Binary(t), "proxy", "--endpoints="+v.servers[0].ClientAddr, "--listen-addr="+addr, "--namespace=own/"))
	conn, err := grpc.NewClient(addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_, err = pb.NewLeaseClient(conn).LeaseRevoke(t.Context(), &pb.LeaseRevokeRequest{ID: int64(lease.ID)}, grpc.WaitForReady(true))
	t.Logf("revoke: %v", err)
	r, err := v.client.c.Get(t.Context(), "other/key")
	if err != nil {
		t.Fatal(err)
	}
	if r.Count == 0 {
		t.Error("a client of one namespace has deleted a key of another")
	}
	v.survives()
}
