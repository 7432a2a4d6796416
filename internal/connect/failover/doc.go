// Package failover chooses the member for each request of the commands, the package client and the proxy, over gRPC and
// HTTP alike. It also decides which errors are worth another attempt, and how long to wait before it.
//
//	F1: a request that may have been executed is repeated or abandoned only if it is safe to repeat. Request IDs
//	    make that true for most writes.
//	F2: a request is abandoned only after a probe has passed by a route that it can take instead.
//	F3: a pool sends no probes while it is idle.
//	F4: a pool sends its requests to one lineage, and leaves that only after a survey (survey.go).
//
// # The simple design, and why it is not enough
//
// A simple client sends a request to any member, and to the next one after an error or a timeout. That fails in three ways. A member
// that is frozen or cut off returns no error, and no timeout suits both a read and a watch that is silent for hours. A write whose
// response is lost may have been executed, so sending it again could execute it twice (F1). And if the cluster is only overloaded,
// all clients time out, move and reconnect together, which prolongs the overload (F2).
//
// So a pool judges members by health checks instead of by the requests themselves, gives writes an ID that the cluster executes
// once, and limits its optional traffic with a token bucket, the budget (heartbeat.Budget).
//
// # Terms
//
//   - A request is what the application sends, and a call is one attempt of it at one endpoint. To abandon a call is to cancel it,
//     so that the request can move to another endpoint or connection.
//   - A probe is a health check, with its repetitions. A survey asks the endpoints to which lineage they belong.
//   - A hedge is a second attempt of a request whose first attempt has not ended.
//   - A position is a point in the cluster's record of request IDs. A write carries one that precedes its first attempt, so that a
//     member can tell whether it still has all records that could concern the write (position.go).
//   - A background call is one that the client makes on its own, such as a report. The slack is the extra time for which such a
//     call, or an idle stream, tolerates a silent member. It grows with the interval that a busy member asks for (timing.go).
//
// # One state for each endpoint
//
// While requests are pending at an endpoint, a Pool probes it (monitor.go, probe.go), unless the client's heartbeats have just shown
// that it works. Probes, the results of calls, and the checks of a proxy only record evidence. The pure function judge turns that
// into one state (state.go), by which each call chooses its endpoint. Another pure function, timingOf, computes all times that depend
// on the member's interval, the number of endpoints or the client's leases (timing.go).
//
// # Three remedies
//
// An endpoint may be a member, a proxy, a name with several addresses, or a balancer. The pool does not try to find out
// which. It applies the same remedies everywhere:
//
//   - If an endpoint fails a probe and another one passes, its calls move there (monitor.go).
//   - If no other one passes but a new connection to the same endpoint does, that replaces the old connection (spare.go).
//   - If a call is overdue and safe to repeat, the pool hedges it: it sends the same request again (hedge.go).
//
// A probe need not reach the same member as a stream. So package resume also checks each watch on its own stream.
//
// # The loops around one put
//
// A put passes through these loops, from the outermost to the innermost. Each handles errors that the inner ones cannot.
//
//  1. etcd's client library repeats a put that has reached no member, which it recognizes by the text of ErrUnavailable.
//     This loop outlasts an outage of all members. Each iteration gets a new ID, so the inner loops must not return that
//     error after an attempt that may have been executed. The library also repeats any call that ends with the code
//     Canceled or DeadlineExceeded before its context does, so Pool.invoke hides those codes.
//  2. Package kvstore logs in and repeats a put whose token was rejected. Only it knows the password.
//  3. Pool.write gives the put an ID and a position. If the first attempt is rejected because that position is too old,
//     it starts over with a new one. It also starts over while a cutover is in progress (cutover.go).
//  4. Pool.writeOnce repeats a put whose outcome is uncertain, with the same ID, for at most repeatTimeout. Before each
//     attempt it confirms that the cluster still has the lineage in which the ID is recorded.
//  5. Pool.deliver tries one endpoint after the other while they reject the put without executing it. That needs no ID
//     and no pause, so it serves all calls. The function decide chooses between this loop and the previous one.
//  6. Pool.hedge hedges an attempt that is overdue. The put may be lost between two members, or only slow, so
//     the attempt continues.
//
// An attempt is a unary gRPC call, or a call on the stream of its connection (carry.go). The loops do not distinguish the two.
//
// A proxy runs loops 3 to 6 again for the attempts of its clients, and keeps their IDs and positions.
package failover
