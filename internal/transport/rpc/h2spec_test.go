package rpc_test

import (
	"bytes"
	"flag"
	"io"
	"net"
	"net/http"
	"os/exec"
	"testing"

	"github.com/kvorum/kvorum/internal/transport/rpc"
)

var h2spec = flag.String("h2spec", "", "the program h2spec")

// TestH2spec runs h2spec, which checks conformance to HTTP/2.
func TestH2spec(t *testing.T) {
	if *h2spec == "" {
		t.Skip("needs the flag -h2spec: run make h2spec")
	}
	server := rpc.New(rpc.Options{ConcurrentStreamsMax: 100, HTTP: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		io.Copy(w, r.Body)
		io.WriteString(w, "hello")
	})})
	host, port, err := net.SplitHostPort(start(t, server))
	if err != nil {
		t.Fatal(err)
	}
	out, err := exec.CommandContext(t.Context(), *h2spec, "--strict", "--timeout", "5", "-h", host, "-p", port).CombinedOutput()
	if err != nil || !bytes.Contains(out, []byte(" 0 skipped, 0 failed")) {
		t.Errorf("%v\n%s", err, out)
	}
}
