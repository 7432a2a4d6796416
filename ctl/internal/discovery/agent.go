package discovery

import (
	"context"
	"errors"
	"io"
	"maps"
	"net"
	"net/netip"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/ctl/internal/check"
	"github.com/kvorum/kvorum/internal/base/resolve"
	"github.com/kvorum/kvorum/internal/base/wake"
	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/client/coord"
	"github.com/kvorum/kvorum/internal/client/failover"
	"github.com/kvorum/kvorum/internal/client/lock"
	"github.com/kvorum/kvorum/internal/client/services"
	"github.com/kvorum/kvorum/internal/client/view"
)

// retryInterval is the time between attempts while the store is unavailable.
const retryInterval = 500 * time.Millisecond

// An agent keeps the store informed about one instance. Checks, the election and two watches each have a
// goroutine that updates the agent and wakes the heartbeat, which alone writes the keys.
type agent struct {
	// Immutable after startAgent.
	cmd      *cobra.Command
	session  *cli.Session
	flags    *registerFlags
	stop     func()        // ends all goroutines and waits for them; may be called repeatedly
	wake     chan struct{} // capacity 1: a heartbeat is due
	reelect  chan struct{} // capacity 1: eligible may have changed
	rejected chan error    // capacity 1: the store has rejected the first registration
	tried    chan struct{} // capacity 1: an attempt to register has ended without a rejection

	mu struct {
		sync.Mutex
		base     *services.Registration // nil until the address is known
		failing  string
		stopping bool
		status   services.Status // according to the last heartbeat
		offered  bool            // a heartbeat that may have given it traffic has had no response
		routed   time.Time       // when it last got traffic
		held     *lock.Held      // the election's lock; nil unless the instance leads
	}
}

func startAgent(cmd *cobra.Command, s *cli.Session, f *registerFlags) *agent {
	ctx, cancel := context.WithCancel(context.WithoutCancel(cmd.Context()))
	var wg sync.WaitGroup
	a := &agent{
		cmd: cmd, session: s, flags: f, stop: func() { cancel(); wg.Wait() },
		wake: make(chan struct{}, 1), reelect: make(chan struct{}, 1), rejected: make(chan error, 1),
		tried: make(chan struct{}, 1),
	}
	wg.Go(func() {
		r, ok := a.complete(ctx)
		if !ok {
			return
		}
		if _, err := netip.ParseAddrPort(r.Addr); err != nil && r.Addr != "" {
			a.logf("the address is a host name, so DNS has only SRV records for this instance")
		}
		monitor := f.monitor
		if len(monitor.Checks) == 0 && r.Addr != "" && !f.noCheck {
			monitor.Checks = []check.Check{check.TCP(r.Addr)}
		}
		a.update(func() {
			a.mu.base = &r
			if len(monitor.Checks) > 0 {
				a.mu.failing = "starting"
			}
		})
		if len(monitor.Checks) > 0 {
			wg.Go(func() { monitor.Run(ctx, a.checked) })
		}
		if r.Leader {
			wg.Go(func() { a.campaign(ctx, r) })
		}
		wg.Go(func() { a.follow(ctx, r, services.MarkKey(r.Service, r.ID)) })
		wg.Go(func() { a.follow(ctx, r, services.RecordKey(r.Service, r.ID)) })
		a.beat(ctx)
	})
	return a
}

func (a *agent) logf(format string, args ...any) {
	r := &a.flags.registration
	cli.Logf(a.cmd, "%s/%s: "+format, append([]any{r.Service, r.ID}, args...)...)
}

// update changes the agent, and causes a heartbeat.
func (a *agent) update(change func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	change()
	wake.Up(a.wake)
	wake.Up(a.reelect)
}

func (a *agent) checked(err error) {
	a.update(func() {
		a.mu.failing = ""
		if err != nil {
			a.mu.failing = services.Line(err.Error())
		}
	})
}

// withdraw takes the instance out of traffic for good. The channel delivers when its clients have had time to notice.
func (a *agent) withdraw(wait time.Duration) <-chan time.Time {
	a.update(func() {
		if a.mu.stopping = true; time.Since(a.mu.routed) > wait && a.mu.status != services.Passing && !a.mu.offered {
			wait = 0
		}
	})
	if wait > 0 {
		a.logf("stopping the command in %v", wait)
	}
	return time.After(wait)
}

// awaitFirstAttempt returns the rejection of the first registration, if any. A short command can exit before it arrives.
func (a *agent) awaitFirstAttempt() error {
	a.mu.Lock()
	a.mu.stopping = true // the instance must not get traffic any more
	a.mu.Unlock()
	select {
	case err := <-a.rejected:
		return err
	case <-a.tried:
		return nil
	}
}

// registration returns the next heartbeat, or false if the address is not known yet.
func (a *agent) registration() (services.Registration, bool) {
	note := a.readNote()
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.mu.base == nil {
		return services.Registration{}, false
	}
	r := *a.mu.base
	r.Failing = a.mu.failing
	if a.mu.stopping {
		r.Failing = services.Stopping
	}
	if a.mu.held != nil {
		r.LeaderLease = a.mu.held.Lease
	}
	if note != "" {
		r.Note = note
	}
	available := r.Failing == "" && (!r.Leader || a.mu.held != nil)
	a.mu.offered = a.mu.offered || available
	return r, true
}

// readNote returns the last line of --note-file. A file that cannot be read has none: the job may create it later.
func (a *agent) readNote() string {
	if info, err := os.Stat(a.flags.noteFile); err != nil || !info.Mode().IsRegular() {
		return ""
	}
	file, err := os.Open(a.flags.noteFile)
	if err != nil {
		return ""
	}
	defer file.Close()
	const tailBytes = 4 * services.TextBytesMax
	_, _ = file.Seek(-tailBytes, io.SeekEnd) // fails for a shorter file, which is then read whole
	tail, _ := io.ReadAll(io.LimitReader(file, tailBytes))
	text := strings.TrimSpace(strings.TrimPrefix(string(tail), "\ufeff"))
	return services.Line(text[strings.LastIndexAny(text, "\r\n")+1:])
}

// beat sends heartbeats until ctx ends: three in each TTL, and one after each change.
func (a *agent) beat(ctx context.Context) {
	var registered bool
	var logged string
	for {
		r, _ := a.registration()
		interval := r.TTL / 3
		// Two hung members must leave time to try a third before the lease ends.
		attempt, cancel := context.WithTimeout(ctx, min(a.session.Timeout, max(r.TTL/4, time.Second)))
		result, err := services.Heartbeat(attempt, a.session.Store, &r)
		cancel()
		if ctx.Err() != nil {
			return
		}
		var line string
		switch {
		case err == nil:
			registered, line = true, describe(r, result.Status)
			a.setStatus(result.Status)
		case services.InUse(err):
			registered, line = true, "not registered until the ID is free: "+err.Error()
			a.setStatus("")
		case !permanent(err):
			interval, line = retryInterval, "the cluster is unavailable; retrying"
		case registered:
			line = "the heartbeat was rejected; retrying: " + err.Error()
		default:
			a.session.Need(needs(r)...)
			a.rejected <- err
			return
		}
		wake.Up(a.tried)
		if result.Replaced != "" {
			logged = ""
			a.logf("replaced the registration of another process with this ID (%s); "+
				"if that process still runs, give each its own --id", result.Replaced)
		}
		if line != logged {
			logged = line
			if err != nil && !permanent(err) {
				line += ": " + status.Convert(err).Message()
			}
			a.logf("%s", line)
		}
		select {
		case <-ctx.Done():
			return
		case <-a.wake:
		case <-time.After(interval):
		}
	}
}

func (a *agent) setStatus(status services.Status) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.mu.status == services.Passing || (a.mu.offered && status == services.Failing) {
		a.mu.routed = time.Now()
	}
	a.mu.status, a.mu.offered = status, false
	wake.Up(a.reelect)
}

// needs returns the permissions for the heartbeats of a registration whose address is complete.
func needs(r services.Registration) []rights.Need {
	all := []rights.Need{rights.Write(rights.Service(r.Service))}
	for _, key := range slices.Sorted(maps.Keys(r.Also)) {
		all = append(all, rights.Write(rights.Key(key)))
	}
	return all
}

// permanent reports whether retrying cannot help.
func permanent(err error) bool { return coord.Denied(err) || errors.As(err, new(*coord.Error)) }

func describe(r services.Registration, status services.Status) string {
	switch {
	case status == services.Failing:
		return "out of traffic: " + r.Failing
	case status == services.Passing && r.Addr != "":
		return "passing at " + r.Addr
	}
	return string(status)
}

// follow causes a heartbeat when another process changes a key of the instance, and after each outage.
func (a *agent) follow(ctx context.Context, r services.Registration, key string) {
	byOther := func(e *mvccpb.Event) bool { return !r.Claim.Granted(e.Kv.Lease) }
	// Heartbeats read the key too, and report the errors.
	_ = view.Follow(ctx, a.session.Store, view.Options{
		Key: key, ProbeInterval: r.TTL,
		Apply: func(u view.Update) error {
			if u.Reset || slices.ContainsFunc(u.Events, byOther) {
				wake.Up(a.wake)
			}
			return nil
		},
	})
}

// complete returns the registration with the host of its address. It returns false if ctx ends first, or if the
// store rejects the user.
func (a *agent) complete(ctx context.Context) (services.Registration, bool) {
	r := a.flags.registration
	if !strings.HasPrefix(r.Addr, ":") {
		return withHost(r, ""), true
	}
	var retry failover.Backoff
	for logged := false; ; logged = true {
		attempt, cancel := context.WithTimeout(ctx, a.session.Timeout)
		list, err := pb.NewClusterClient(a.session.Store.Conn).MemberList(attempt, &pb.MemberListRequest{})
		cancel()
		switch {
		case err == nil:
			return withHost(r, localAddress(ctx, list.Members).String()), true
		case permanent(err):
			a.rejected <- err
			return r, false
		case ctx.Err() != nil:
			return r, false
		case !logged:
			a.logf("the cluster is unavailable; retrying: %s", status.Convert(err).Message())
		}
		wake.Up(a.tried)
		retry.Wait(ctx)
	}
}

// localAddress returns the address from which this machine reaches the members. The endpoint would not tell, since
// it may be a local proxy. Connecting a UDP socket only chooses a route, and sends nothing.
func localAddress(ctx context.Context, members []*pb.Member) netip.Addr {
	for _, m := range members {
		for _, text := range slices.Concat(m.ClientURLs, m.PeerURLs) {
			u, err := url.Parse(text)
			if err != nil || u.Port() == "" {
				continue
			}
			conn, err := resolve.Dial(ctx, "udp", u.Host)
			if err != nil {
				continue
			}
			ip := conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
			conn.Close()
			if !ip.IsLoopback() && ip.Zone() == "" {
				return ip
			}
		}
	}
	return netip.AddrFrom4([4]byte{127, 0, 0, 1})
}
