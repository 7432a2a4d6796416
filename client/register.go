package client

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/kvorum/kvorum/internal/connect/permission"
	"github.com/kvorum/kvorum/internal/feature/services"
	"github.com/kvorum/kvorum/internal/feature/services/registrar"
)

// Instance is an instance of a service. The defaults apply to [Client.Register].
type Instance struct {
	ID     string // unique in the service; default HOSTNAME-PORT
	Addr   string // HOST:PORT; the default host is the address from which this machine reaches the members
	Weight int    // share of the traffic, from 1 to 65535; default 100
	Tags   []string
	Meta   map[string]string
}

// RegisterOptions configures [Client.Register]. A nil pointer selects the defaults.
type RegisterOptions struct {
	TTL time.Duration // time without a heartbeat after which the instance is silent; default 10 s

	// Health, if not nil, is called every second, with a timeout of 1.5 s. The instance gets traffic after two consecutive
	// successes, and loses it after two consecutive failures.
	Health func(context.Context) error
}

// Registration is a registered instance.
type Registration struct {
	agent *registrar.Agent
	stop  func()
	err   error // the result of the removal; valid after stop
}

// Register registers an instance, and sends heartbeats until the registration or the client is closed. ctx limits only
// this call, which returns after the first attempt. It fails if the instance is not valid or the user is rejected. During
// an outage, or while another process uses the ID, it succeeds and keeps trying.
func (c *Client) Register(ctx context.Context, service string, in Instance, o *RegisterOptions) (*Registration, error) {
	o = cmp.Or(o, new(RegisterOptions))
	wanted := services.Registration{
		Service: service, ID: in.ID, Addr: in.Addr, Tags: slices.Clone(in.Tags), Meta: maps.Clone(in.Meta),
		Weight: cmp.Or(in.Weight, services.DefaultWeight), TTL: cmp.Or(o.TTL, services.DefaultTTL),
	}
	if err := registrar.Prepare(&wanted); err != nil {
		return nil, failed(ctx, "register", service, err)
	}
	ctx, end, err := c.begin(ctx)
	if err != nil {
		return nil, err
	}
	defer end()
	var monitor registrar.Monitor
	if o.Health != nil {
		monitor = registrar.MonitorOfFunc(o.Health)
	}
	r := &Registration{agent: registrar.Start(c.conn, registrar.Options{
		Registration: wanted, Logf: logAt(slog.LevelInfo), KeepTrying: true,
		MonitorOf: func(string) registrar.Monitor { return monitor },
		Rejected: func(err error) {
			err = withGrant(err, permission.ReadWrite, services.Subject(service))
			slog.Error("kvorum: the registration was rejected; retrying", "service", service, "id", wanted.ID, "error", err)
		},
	})}
	if err = r.agent.AwaitFirstAttempt(ctx); err == nil {
		r.stop, err = c.background(func(ctx context.Context) {
			select {
			case <-ctx.Done():
			case <-c.stopping.Done(): // a stopping service must not stay listed while its jobs finish
			}
			r.err = failed(context.Background(), "deregister", service, r.agent.Finish(""))
		})
	}
	if err != nil {
		r.agent.Stop()
		return nil, withGrant(failed(ctx, "register", service, err), permission.ReadWrite, services.Subject(service))
	}
	return r, nil
}

// SetHealth takes the instance out of traffic, with err as the reason. A nil error returns it to traffic, unless
// [RegisterOptions.Health] fails.
func (r *Registration) SetHealth(err error) { r.agent.SetHealth(err) }

// Close removes the instance. After an error, it expires instead.
func (r *Registration) Close() error {
	r.stop()
	return r.err
}
