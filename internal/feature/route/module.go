// Package route declares how members and proxies serve a recipe over HTTP: a Module has Routes and background work, and runs at a
// Host. The routes that need a member's state have the same declarations. Package router (internal/frontend) serves them.
//
// Modules use only etcd's gRPC services, so the same code runs in members, proxies and clients.
//
//	RT1: a module calls the store with the identity of its caller, so permissions, limits and the audit log apply.
//	RT2: a GET changes nothing, because a link on any web page can cause one.
package route

import (
	"context"
	"log/slog"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/monitoring/metric"
)

// Module is one family of routes. Each member and each proxy has its own instance.
type Module interface {
	Routes() []Route

	// Run does the module's background work until ctx ends.
	Run(ctx context.Context)
}

// Host is the member or proxy that runs a Module.
type Host struct {
	// Store has the identity of the host. A member may read all keys; a proxy has the permissions of its own user,
	// if any. Never return data from it without checking that the caller may read it (RT1).
	Store kvstore.Store

	// HasKeys reports whether keys with a prefix exist, without a request. Modules use it to stay idle in clusters
	// that do not use them. It is nil at a proxy.
	HasKeys func(prefix string) bool

	Namespace string // the prefix that a proxy adds to all keys; the permissions of roles include it

	// ConsulDatacenter is the only datacenter that Consul's routes accept. If it is empty, they accept any.
	ConsulDatacenter string

	MemoryBytes     int64 // memory available to the process; modules derive their limits from it
	RequestBytesMax int   // size limit of a request to the store

	Waits *Waits // shared by all modules; if it is nil, each kind of request has its own reserve

	Metrics *metric.Registry
	Logger  *slog.Logger
}
