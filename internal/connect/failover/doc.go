// Package failover chooses the member for each request of the commands, the package client and the proxy, over gRPC and
// HTTP alike. It also decides which errors are worth another attempt, and how long to wait before it.
//
//	F1: a request that may have been executed is repeated or abandoned only if it is safe to repeat. Request IDs
//	    make that true for most writes.
//	F2: a request is abandoned only after a probe has passed by a route that it can take instead.
//	F3: a pool sends no probes while it is idle.
//	F4: a pool with several endpoints sends its requests to one lineage, and leaves that only on evidence (survey.go).
//
// # Judging a member
//
// The duration of a request says little about its member: a watch or a long poll may be silent for hours. So while
// requests are pending at an endpoint, a Pool probes it with gRPC health checks (probe.go), unless the client's
// heartbeats have just shown that it works. A proxy has to report its own health, so it also has the pool check each
// endpoint with a read (check.go). Both feed one state per endpoint, which orders the endpoints for each call (endpoint.go).
//
// An endpoint is not always one member, and the pool does not know what is behind it. It tells three cases apart by how
// a probe fails:
//
//   - The probe fails or is overdue, and another endpoint passes one. The requests move to that endpoint.
//   - No other endpoint passes, but a new connection to the same one does. The endpoint is a name with several addresses
//     or a TCP balancer, or the old connection has lost its packets. The new connection replaces it (spare.go).
//   - A health check has no response although a later one on the same connection does, or checks fail and pass by turns.
//     The endpoint is an HTTP/2 balancer, which sends some requests to a failed member. Overdue requests are sent again
//     (lost.go).
//
// The last case is found only while the balancer still uses that member. So package resume also checks each watch on its
// own stream.
//
// # The loops around one put
//
// A put passes through these loops, from the outermost to the innermost. Each handles errors that the inner ones cannot.
//
//  1. etcd's client library repeats a put that has reached no member, which it recognizes by the text of ErrUnavailable.
//     This loop outlasts an outage of all members. Each turn gets a new ID, so the inner loops must not return that
//     error after an attempt that may have been executed. The library also repeats any call that ends with the code
//     Canceled or DeadlineExceeded before its context does, so Pool.invoke hides those codes.
//  2. Package coord logs in and repeats a put whose token was rejected. Only it knows the password.
//  3. Pool.write gives the put an ID and a position. If the first attempt is rejected because that position is too old,
//     it starts over with a new one.
//  4. Pool.writeOnce repeats a put whose outcome is uncertain, with the same ID, for at most repeatTimeout. Before each
//     attempt it confirms that the cluster still has the lineage in which the ID is recorded.
//  5. Pool.deliver tries one endpoint after the other while they reject the put without executing it. That needs no ID
//     and no pause, so it serves all calls. The function decide chooses between this loop and the previous one.
//  6. Pool.sendWithCopies sends a copy of an attempt that has no response although its endpoint passes the probes. The
//     put may be lost between two members, or only slow, so the attempt continues.
//
// A proxy runs loops 3 to 6 again for the attempts of its clients, and keeps their IDs and positions.
package failover
