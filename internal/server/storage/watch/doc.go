// Package watch sends events to watchers. A Hub receives the events of every
// apply. A Stream holds the watchers of one client; each has a cursor, its
// position in the history of the store. A synced cursor receives events as they
// are published. An unsynced cursor reads history until it reaches the head. The
// package knows neither the wire protocol nor raft.
//
// A publisher finds the streams that watch a key and appends a pointer to their
// queues. It never waits for a client: if a queue is full, its cursors become
// unsynced.
//
// WA1: a watcher receives each event of its range once, in revision order, and all
// events of one revision in one message (I7).
// WA2: every event that a synced cursor has not yet sent is in the queue of its
// stream. Queued events are skipped for unsynced cursors, which will read them
// from history.
// WA3: progress is reported only after all earlier events were sent.
// WA4: the memory that a stream uses for a client that does not read is bounded,
// except that a single revision is never split.
//
// DESIGN.md explains how the parts work together.
package watch
