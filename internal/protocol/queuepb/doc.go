// Package queuepb has the gRPC service of queues, and the commands with which the state machine adds and claims their jobs.
package queuepb
