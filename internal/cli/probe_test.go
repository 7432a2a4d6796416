package cli

import (
	"net"
	"strings"
	"testing"
	"time"
)

func TestProbe_ExplainsASilentTLSServer(t *testing.T) {
	t.Parallel()
	frozen, err := net.Listen("tcp", "127.0.0.1:0") // only the kernel accepts connections
	if err != nil {
		t.Fatal(err)
	}
	defer frozen.Close()
	if hint, _ := Probe(t.Context(), "https://"+frozen.Addr().String(), nil, 2*time.Second); !strings.Contains(hint, "frozen") {
		t.Errorf("the hint is %q", hint)
	}
}
