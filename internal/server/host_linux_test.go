package server

import (
	"os"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/kvorum/kvorum/internal/system/netaddr"
)

func TestHasAddress_IgnoresNonlocalBind(t *testing.T) {
	runtime.LockOSThread() // the namespace belongs to the thread, which ends with the test
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		t.Skipf("cannot create a network namespace: %v", err)
	}
	socket, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	must(t, err)
	defer unix.Close(socket)
	up, err := unix.NewIfreq("lo")
	must(t, err)
	up.SetUint16(unix.IFF_UP)
	must(t, unix.IoctlIfreq(socket, unix.SIOCSIFFLAGS, up))
	if err := os.WriteFile("/proc/sys/net/ipv4/ip_nonlocal_bind", []byte("1"), 0); err != nil {
		t.Skipf("cannot allow other addresses: %v", err)
	}
	for host, want := range map[string]bool{"127.0.0.1": true, "127.0.0.2": true, "10.0.0.2": false} {
		if got := hasAddress(host); got != want || !netaddr.IsLocal(host) {
			t.Errorf("%s: got %v, and IsLocal returns %v", host, got, netaddr.IsLocal(host))
		}
	}
}
