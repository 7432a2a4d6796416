// Package merge combines the streams of many clients into few at the members:
// watchers of the same keys share one watcher, and all keep-alives share one
// stream. Only anonymous requests are combined: a member authenticates a stream when
// it is opened, so each client with credentials has streams of its own.
//
// The simple design has one watcher at a member for each range, and copies its events
// to the clients. But a client may start at an earlier revision than that watcher has
// reached, or read too slowly to keep up with it. Keeping its events would take unbounded
// memory, and waiting for it would delay all the others. So the proxy keeps no history.
// Such a client reads from a member for itself, until it has caught up.
//
// A client opens a clientStream with any number of watchers. Each watcher receives
// events from a cursor, which is a watcher at a member, on a memberStream. Several
// watchers can share a cursor if they watch the same keys with the same filters, and
// the cursor has not passed the revision at which a watcher starts. A watcher that
// starts in the past gets a new cursor on a separate stream. Once that has caught
// up, its watchers move to the cursor on the main stream.
//
//	MG1: a watcher receives each event of its keys once, in revision order, and all
//	    events of a revision together unless it requested fragments, whatever
//	    breaks at the members.
//	MG2: progress is reported only if a member reported it after the last event that
//	    the client's watchers received.
//	MG3: a client that does not read delays no other client and uses a bounded amount
//	    of memory: its watchers are paused, and later read from a member what they
//	    missed.
//	MG4: after Close returns, no goroutine is left.
package merge

import (
	"context"
	"crypto/rand"
	"slices"
	"strings"

	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/protocol/extension"
)

// Headers by which a member authorizes a stream.
const (
	tokenHeader         = "token"
	authorizationHeader = "authorization"
	leaderHeader        = "hasleader"
	versionHeader       = "client-api-version"
)

// identity returns a map key for the calls that may be combined with this one, and the
// headers that authorize them.
//
// Even equal tokens are not combined: one may have expired since a member accepted the
// other.
func identity(ctx context.Context) (id string, headers metadata.MD) {
	headers = metadata.MD{}
	for _, name := range []string{tokenHeader, authorizationHeader, leaderHeader, versionHeader, extension.HeartbeatHeader} {
		if values := metadata.ValueFromIncomingContext(ctx, name); len(values) > 0 {
			headers[name] = slices.Clone(values)
		}
	}
	if len(headers[tokenHeader])+len(headers[authorizationHeader]) > 0 {
		return rand.Text(), headers
	}
	id = strings.Join(headers[leaderHeader], "\x00")
	if len(headers[extension.HeartbeatHeader]) > 0 { // other clients must receive only the notifications that they request
		id += "\x00" + extension.HeartbeatHeader
	}
	return id, headers
}
