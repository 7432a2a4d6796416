package resolve

import (
	"bufio"
	"cmp"
	"context"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"time"
)

// ProxyError is the failure of a connection through an HTTP proxy. It does not wrap its cause, which concerns the proxy
// and must not be mistaken for the state of the server.
type ProxyError struct {
	proxy string // without the password
	cause error
}

func (e *ProxyError) Error() string {
	return fmt.Sprintf("the proxy %s in HTTPS_PROXY failed: %v", e.proxy, e.cause)
}

// responseBytesMax limits the header of a proxy's response.
const responseBytesMax = 64 << 10

// tunnel connects to an address through an HTTP proxy. Like gRPC, it never uses TLS with the proxy itself, and assumes
// port 443.
func (d *Dialer) tunnel(ctx context.Context, proxy *url.URL, address string, timeout time.Duration) (net.Conn, error) {
	conn, err := d.dialHost(ctx, "tcp", net.JoinHostPort(proxy.Hostname(), cmp.Or(proxy.Port(), "443")), timeout)
	if err == nil {
		conn, err = requestTunnel(ctx, conn, proxy.User, address, timeout)
	}
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: &ProxyError{proxy.Host, err}}
	}
	return conn, nil
}

// requestTunnel sends a CONNECT request. It closes the connection if that fails.
func requestTunnel(ctx context.Context, conn net.Conn, user *url.Userinfo, address string, timeout time.Duration) (net.Conn, error) {
	if timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	request := &http.Request{Method: http.MethodConnect, URL: &url.URL{Host: address}, Header: http.Header{}}
	if user != nil {
		password, _ := user.Password()
		request.Header.Set("Proxy-Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(user.Username()+":"+password)))
	}

	stop := context.AfterFunc(ctx, func() { conn.Close() })
	received := bufio.NewReader(io.LimitReader(conn, responseBytesMax))
	var response *http.Response
	err := request.Write(conn)
	if err == nil {
		response, err = http.ReadResponse(received, request)
	}
	switch {
	case !stop():
		err = fmt.Errorf("no response: %w", ctx.Err())
	case err == nil && response.StatusCode != http.StatusOK:
		err = fmt.Errorf("status %s", response.Status)
	}
	if err != nil {
		conn.Close()
		return nil, err
	}
	// An HTTP/2 server speaks first, so its first bytes may have arrived with the response.
	return tunnelConn{conn, io.MultiReader(io.LimitReader(received, int64(received.Buffered())), conn)}, nil
}

type tunnelConn struct {
	net.Conn
	reader io.Reader
}

func (c tunnelConn) Read(b []byte) (int, error) { return c.reader.Read(b) }
