package server

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/binary"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/net/http2"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/testenv"
)

// TestHTTP2_AllAPIsOnOneConnection uses gRPC, JSON, the v2 API and the pages for
// operators over a single HTTP/2 connection.
func TestHTTP2_AllAPIsOnOneConnection(t *testing.T) {
	testenv.Parallel(t)
	for _, scheme := range []string{"http", "https"} {
		t.Run(scheme, func(t *testing.T) {
			flags := []string{"--enable-v2"}
			if scheme == "https" {
				flags = append(flags, "--auto-tls")
			}
			addr := startServer(t, scheme, flags...)
			var connections atomic.Int32
			transport := &http.Transport{
				Protocols:       new(http.Protocols),
				TLSClientConfig: &tls.Config{InsecureSkipVerify: true},
				DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
					connections.Add(1)
					return new(net.Dialer).DialContext(ctx, network, addr)
				},
			}
			transport.Protocols.SetHTTP2(true)
			transport.Protocols.SetUnencryptedHTTP2(true)
			defer transport.CloseIdleConnections()
			client := &http.Client{Transport: transport}
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			defer cancel()

			// open returns the response to a request when its header has arrived.
			open := func(method, path, contentType string, body io.Reader) *http.Response {
				t.Helper()
				r, err := http.NewRequestWithContext(ctx, method, scheme+"://"+addr+path, body)
				if err != nil {
					t.Fatal(err)
				}
				r.Header.Set("Content-Type", contentType)
				resp, err := client.Do(r)
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { resp.Body.Close() })
				if resp.StatusCode/100 != 2 || resp.ProtoMajor != 2 {
					t.Errorf("%s %s: %s %s", method, path, resp.Proto, resp.Status)
				}
				return resp
			}
			want := func(resp *http.Response, text string) {
				t.Helper()
				if body, err := io.ReadAll(resp.Body); err != nil || !strings.Contains(string(body), text) {
					t.Errorf("got %.300q, %v, want %q", body, err, text)
				}
			}

			want(open("GET", "/health", "", nil), `"health":"true"`)
			want(open("GET", "/metrics", "", nil), "etcd_server_has_leader 1")

			request, requests := io.Pipe()
			go io.WriteString(requests, `{"create_request":{"key":"L2E="}}`) // and leave the stream open
			watch := bufio.NewReader(open("POST", "/v3/watch", "application/json", request).Body)
			if line, err := watch.ReadString('\n'); err != nil || !strings.Contains(line, `"created":true`) {
				t.Errorf("got %q, %v", line, err)
			}
			poll := open("GET", "/v2/keys/a?wait=true", "", nil)

			put, err := proto.Marshal(&pb.PutRequest{Key: []byte("/a"), Value: []byte("one")})
			if err != nil {
				t.Fatal(err)
			}
			message := append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(put))), put...)
			put1 := open("POST", pb.KV_Put_FullMethodName, "application/grpc", strings.NewReader(string(message)))
			want(put1, "")
			if status := put1.Trailer.Get("Grpc-Status"); status != "0" {
				t.Errorf("the put ended with status %q", status)
			}

			if line, err := watch.ReadString('\n'); err != nil || !strings.Contains(line, `"value":"b25l"`) {
				t.Errorf("got %q, %v", line, err)
			}
			want(poll, `"value":"one"`)
			want(open("POST", "/v3/kv/range", "application/json", strings.NewReader(`{"key":"L2E="}`)), `"value":"b25l"`)
			want(open("PUT", "/v2/keys/a", "application/x-www-form-urlencoded", strings.NewReader("value=two")), `"action":"set"`)
			want(open("GET", "/v2/keys/a", "", nil), `"value":"two"`)
			if n := connections.Load(); n != 1 {
				t.Errorf("%d connections were opened", n)
			}
		})
	}
}

// A client may keep an idle connection open by pings, as often as --grpc-keepalive-min-time permits.
func TestHTTP2_PingsWithoutCalls(t *testing.T) {
	nc, err := net.Dial("tcp", startServer(t, "http", "--grpc-keepalive-min-time=1ms"))
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	if _, err := io.WriteString(nc, http2.ClientPreface); err != nil {
		t.Fatal(err)
	}
	frames := http2.NewFramer(nc, nc)
	if err := frames.WriteSettings(); err != nil {
		t.Fatal(err)
	}
	for i := range byte(20) {
		if err := frames.WritePing(false, [8]byte{i}); err != nil {
			t.Fatalf("ping %d: %v", i, err)
		}
		for answered := false; !answered; {
			f, err := frames.ReadFrame()
			if err != nil {
				t.Fatalf("ping %d: %v", i, err)
			}
			if _, ended := f.(*http2.GoAwayFrame); ended {
				t.Fatalf("ping %d ends the connection: %v", i, f)
			}
			ping, ok := f.(*http2.PingFrame)
			answered = ok && ping.IsAck() && ping.Data[0] == i
		}
		time.Sleep(2 * time.Millisecond) // the minimum is what the test is about
	}
}
