//go:build process

package hostile

import (
	"bufio"
	"context"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/kvorum/kvorum/internal/testenv"
)

func encode64(s string) string { return base64.StdEncoding.EncodeToString([]byte(s)) }

// TestWebPage_CannotWrite sends what a browser sends for a page of another
// site.
func TestWebPage_CannotWrite(t *testing.T) {
	testenv.Campaign(t)
	v := start(t, options{flags: []string{"--enable-v2=true"}})
	addr := v.servers[0].ClientAddr
	port := addr[strings.LastIndex(addr, ":"):]
	put := `{"key":"` + encode64("stolen") + `","value":"` + encode64("x") + `"}`
	evil := http.Header{"Origin": {"http://evil.example"}}
	for _, page := range []struct {
		name, method, host, path, kind, body string
		header                               http.Header
	}{
		{"form to v2", "POST", addr, "/v2/keys/stolen", "application/x-www-form-urlencoded", "value=x", evil},
		{"put to v2", "PUT", addr, "/v2/keys/stolen?value=x", "text/plain", "", evil},
		{"delete on v2", "DELETE", addr, "/v2/keys/good?recursive=true", "text/plain", "", evil},
		{"JSON as text", "POST", addr, "/v3/kv/put", "text/plain", put, evil},
		{"JSON on an old path", "POST", addr, "/v3beta/kv/put", "text/plain", put, evil},
		{"page without an origin", "POST", addr, "/v3/kv/put", "text/plain", put, http.Header{"Sec-Fetch-Site": {"cross-site"}}},
		{"page of another port", "POST", addr, "/v3/kv/put", "text/plain", put, http.Header{"Origin": {"http://127.0.0.1:1"}}},
		{"sandboxed frame", "POST", addr, "/v3/kv/put", "text/plain", put, http.Header{"Origin": {"null"}}},
		{"name that was bound to this address", "POST", "evil.example" + port, "/v3/kv/put", "application/json", put, http.Header{"Origin": {"http://evil.example" + port}}},
		{"read of a name that was bound to this address", "GET", "evil.example" + port, "/v2/keys/", "", "", http.Header{"Accept-Language": {""}}},
	} {
		t.Run(page.name, func(t *testing.T) {
			r, err := http.NewRequestWithContext(t.Context(), page.method, "http://"+addr+page.path, strings.NewReader(page.body))
			if err != nil {
				t.Fatal(err)
			}
			r.Host, r.Header = page.host, page.header.Clone()
			r.Header.Set("Content-Type", page.kind)
			response, err := http.DefaultClient.Do(r)
			if err != nil {
				t.Fatal(err)
			}
			text, _ := io.ReadAll(response.Body)
			response.Body.Close()
			if response.StatusCode < 400 {
				t.Errorf("answered with %s: %.200s", response.Status, text)
			}
			if allowed := response.Header.Get("Access-Control-Allow-Origin"); allowed != "" {
				t.Errorf("the page may read the answer: %s", allowed)
			}
			stored, err := v.client.c.Get(t.Context(), "stolen")
			if err != nil {
				t.Fatal(err)
			}
			if stored.Count > 0 {
				t.Error("the page has written a key")
				v.client.c.Delete(t.Context(), "stolen")
			}
		})
	}
	t.Run("WebSocket", func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
		defer cancel()
		conn, _, err := websocket.Dial(ctx, "ws://"+addr+"/v3/watch", &websocket.DialOptions{HTTPHeader: evil})
		if err == nil {
			conn.CloseNow()
			t.Error("the page may watch")
		}
	})
	v.survives()
}

// TestV2_DeepPath writes keys below thousands of directories.
func TestV2_DeepPath(t *testing.T) {
	testenv.Campaign(t)
	v := start(t, options{flags: []string{"--enable-v2=true"}})
	for i := range 150 {
		path := fmt.Sprintf("/v2/keys/%d%s", i, strings.Repeat("/a", 2000))
		r, err := http.NewRequestWithContext(t.Context(), "PUT", v.servers[0].ClientURL()+path, strings.NewReader("value=x"))
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		response, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Logf("put: %v", err)
			break
		}
		io.Copy(io.Discard, response.Body)
		response.Body.Close()
		if i == 0 {
			t.Logf("a path of 2000 levels is answered with %s", response.Status)
		}
	}
	v.survives()
}

// TestHTTP_UnreadResponses requests much data and reads none.
func TestHTTP_UnreadResponses(t *testing.T) {
	testenv.Campaign(t)
	v := start(t, options{flags: []string{"--enable-v2=true"}})
	v.storeLarge()
	all := `{"key":"` + encode64("large/") + `","range_end":"` + encode64("large0") + `"}`
	for range 40 {
		conn, err := net.Dial("tcp", v.servers[0].ClientAddr)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		conn.(*net.TCPConn).SetReadBuffer(4096)
		fmt.Fprintf(conn, "POST /v3/kv/range HTTP/1.1\r\nHost: %s\r\nContent-Length: %d\r\n\r\n%s", v.servers[0].ClientAddr, len(all), all)
	}
	v.during(3 * time.Second)
	v.survives()
}

// TestHTTP_SlowForms sends large forms except for their last bytes.
func TestHTTP_SlowForms(t *testing.T) {
	testenv.Campaign(t)
	v := start(t, options{flags: []string{"--enable-v2=true"}})
	body := strings.Repeat("v", 9<<20)
	for i := range 60 {
		conn, err := net.Dial("tcp", v.servers[0].ClientAddr)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		conn.SetDeadline(time.Now().Add(5 * time.Second))
		fmt.Fprintf(conn, "PUT /v2/keys/slow%d HTTP/1.1\r\nHost: %s\r\nContent-Type: application/x-www-form-urlencoded\r\nContent-Length: %d\r\n\r\nvalue=", i, v.servers[0].ClientAddr, 10<<20)
		if _, err := io.WriteString(conn, body); err != nil {
			t.Logf("form %d: %v", i, err)
		}
	}
	v.during(2 * time.Second)
	v.survives()
}

// TestHTTP_SlowHeaders sends a header byte by byte: the timeout must apply to
// the request, not to each byte.
func TestHTTP_SlowHeaders(t *testing.T) {
	testenv.Campaign(t)
	v := start(t, options{flags: []string{"--enable-v2=true"}})
	conn, err := net.Dial("tcp", v.servers[0].ClientAddr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	answered := make(chan string, 1)
	go func() {
		line, _ := bufio.NewReader(conn).ReadString('\n')
		answered <- line
	}()
	began := time.Now()
	if _, err := io.WriteString(conn, "GET /v2/keys/x HTTP/1.1\r\nX-Slow: "); err != nil {
		t.Fatal(err)
	}
	tick := time.NewTicker(2 * time.Second)
	defer tick.Stop()
	for late := time.After(45 * time.Second); ; {
		select {
		case line := <-answered:
			t.Logf("cut off after %v with %q", time.Since(began).Round(time.Second), line)
			v.survives()
			return
		case <-late:
			t.Errorf("the request may still go on after %v", time.Since(began).Round(time.Second))
			v.survives()
			return
		case <-tick.C:
			io.WriteString(conn, "x")
		}
	}
}

// TestDebugVars_HidesPasswords reads the settings that the server publishes.
func TestDebugVars_HidesPasswords(t *testing.T) {
	testenv.Campaign(t)
	const secret = "hunter2hunter2"
	v := start(t, options{flags: []string{"--discovery-password=" + secret, "--discovery-user=operator:" + secret, "--enable-pprof=true"}})
	for _, path := range []string{"/debug/vars", "/debug/pprof/cmdline"} {
		response, err := http.Get(v.servers[0].ClientURL() + path)
		if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(response.Body)
		response.Body.Close()
		if err != nil {
			t.Fatal(err)
		}
		if strings.Contains(string(text), secret) {
			t.Errorf("%s shows the password", path)
		}
	}
	if strings.Contains(v.servers[0].Log(), secret) {
		t.Error("the log shows the password")
	}
}
