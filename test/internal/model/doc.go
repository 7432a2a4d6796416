// Package model checks the responses and events of a running cluster against a simple model of the store, and generates
// the requests.
//
// # Design
//
// The usual checker of linearizability searches for an order of the operations, which is affordable only for single keys.
// The store reveals its order, so no search is needed: each write has a revision, and each read names the revision that
// it has seen. A [Ledger] gets the events of all revisions from one watch, and the calls and returns of all requests
// for its keys. It trusts neither source, and requires that they explain each other:
//
//   - The model executes an acknowledged write on the state before its revision. That must yield the response and the
//     events of that revision, field by field.
//   - The model executes any other request at the revision of its header. That must yield the response, and no event.
//   - A refusal has no revision. The model must yield it at some revision between the call and the return.
//   - Each remaining revision needs a cause of its own: a write without a response, or the end of a lease.
//   - A linearizable request must not take effect before any revision that a client had seen at the time of its call.
//   - A watcher must receive exactly the events of its range, in whole revisions.
//
// By induction over the revisions, the events are then those of a replay of the writes.
//
// Two parts of the state change without a revision: the set of leases, and the compacted revision. For those, the ledger
// keeps bounds, and the model tries both. A response that fits only one answer is an observation, and the observations
// of a lease must fit one lifetime (lease.go).
//
// # Limits
//
// The keys of a ledger must be unused when it begins, and the permissions must not change. It covers one line of history,
// so a restore needs a new ledger with other keys. The order of a lease's renewals and observations is judged by the
// clock, which must be that of the servers.
package model
