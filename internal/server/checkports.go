package server

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/kvorum/kvorum/internal/system/configerr"
	"github.com/kvorum/kvorum/internal/system/host"
	"github.com/kvorum/kvorum/internal/transport/socket"
)

// ports tries each socket. One that is in use is accepted if the member that is going to restart holds it.
func (r rehearsal) ports(ctx context.Context) (errs []error) {
	var held []listenAddress
	if r.listening != nil {
		held = listenAddresses(r.listening)
	}
	isPeerPortUsed := false
	for a, err := range r.portErrors(ctx, held) {
		if errors.Is(err, syscall.EADDRINUSE) {
			isPeerPortUsed = isPeerPortUsed || a == listenAddresses(r.settings)[0]
			if slices.ContainsFunc(held, a.overlaps) || (r.listening == nil && r.mayBeOfMember(err, isPeerPortUsed)) {
				continue
			}
		}
		errs = append(errs, err)
	}
	return errs
}

// portErrors tries the sockets of the settings, and yields those that fail. It skips those that a running member holds.
func (r rehearsal) portErrors(ctx context.Context, held []listenAddress) iter.Seq2[listenAddress, error] {
	return func(yield func(listenAddress, error) bool) {
		all := listenAddresses(r.settings)
		for i, a := range all {
			earlier := slices.IndexFunc(all[:i], func(b listenAddress) bool { return a.overlaps(b) && (a.flag != b.flag || a.name != b.name) })
			var err error
			switch {
			case a.lacksCertificate:
				err = configerr.Anywhere(fmt.Errorf("%s needs a certificate for TLS", a.name))
			case earlier >= 0 && (!r.settings.ReusePort || a.network != "tcp" || a.flag == dnsFlag):
				err = fmt.Errorf("%s is also an address of %s", a.name, all[earlier].flag)
				if a.name == all[earlier].name {
					err = configerr.Anywhere(err)
				}
			case a.flag != dnsFlag && slices.Contains(held, a) && !a.isLost():
				// An attempt would fail, and then search all sockets and processes for the holder.
			default:
				err = r.try(ctx, a, slices.ContainsFunc(held, a.overlaps))
			}
			if a.flag != dnsFlag || earlier >= 0 { // the errors of DNS name their flag
				err = prefixed(a.flag, err)
			}
			if err != nil && !yield(a, err) {
				return
			}
		}
	}
}

// mayBeOfMember reports whether the member that is going to restart may hold an address that is in use. The settings may lack its
// data directory, since a systemd unit can set that, and only root learns who holds an address.
func (r rehearsal) mayBeOfMember(inUse error, isPeerPortUsed bool) bool {
	running := false
	if r.start != nil && r.start.HasData() {
		var err error
		if running, err = host.IsRunning(r.start.Dir); err == nil && !running {
			return false
		}
	}
	if e, ok := errors.AsType[*socket.InUseError](inUse); ok && e.Holder != "" {
		return strings.Contains(e.Holder, "kvorum") || strings.Contains(e.Holder, "etcd")
	}
	return running || isPeerPortUsed
}

// try opens and closes a TCP socket. It only examines the path of a Unix socket, because a start replaces that file.
func (r rehearsal) try(ctx context.Context, a listenAddress, isHeld bool) error {
	switch {
	case a.network == "unix" && isHeld:
		return nil
	case a.network == "unix":
		return r.checkSocketFile(ctx, a.name)
	}
	s := *r.settings
	s.ReusePort = false // it would take connections from a running member
	err := a.bind(ctx, s, nil)
	switch {
	case a.flag == dnsFlag && errors.As(err, new(*net.AddrError)):
		return configerr.Anywhere(err)
	case a.flag != dnsFlag && r.settings.ReusePort && errors.Is(err, syscall.EADDRINUSE):
		return nil
	}
	return err
}

func (r rehearsal) checkSocketFile(ctx context.Context, name string) error {
	switch info, err := os.Lstat(name); {
	case len(name) > len(syscall.RawSockaddrUnix{}.Path):
		return fmt.Errorf("%s is too long for a socket", name)
	case strings.HasPrefix(name, "@"): // an abstract socket has no file
	case err != nil && r.creates(filepath.Dir(name)):
		return nil
	case err != nil:
		return checkWritable(filepath.Dir(name), "listen", name)
	case info.Mode().Type() != os.ModeSocket:
		return fmt.Errorf("%s exists and is not a socket", name)
	}
	c, err := new(net.Dialer).DialContext(ctx, "unix", name)
	if err != nil {
		return nil // the start removes a stale socket
	}
	c.Close()
	return &socket.InUseError{Address: name, Err: syscall.EADDRINUSE}
}
