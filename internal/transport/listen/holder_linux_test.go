package listen

import (
	"fmt"
	"net"
	"os"
	"strings"
	"testing"
)

func TestHolder_IgnoresOtherAddressesOnThePort(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.77:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	port, self := l.Addr().(*net.TCPAddr).Port, fmt.Sprintf(" by pid %d ", os.Getpid())
	for host, want := range map[string]bool{"127.0.0.77": true, "127.0.0.78": false} {
		if got := holder(fmt.Sprintf("%s:%d", host, port)); strings.HasPrefix(got, self) != want {
			t.Errorf("%s is in use%s", host, got)
		}
	}
}
