// Package rpc is an HTTP/2 server for gRPC. It implements grpc.ServiceRegistrar, serves
// the services of generated code, and passes all other requests to an http.Handler.
// Neither handlers nor clients can distinguish it from grpc-go's server, except that
// grpc.SetSendCompressor and grpc.ClientSupportedCompressors do not work.
//
// DESIGN.md explains connections, goroutines and locks.
//
// RP1: the memory that clients can make the server hold is bounded by Options.
// RP2: the goroutine that reads a connection never waits for a handler, and waits for the
// socket to accept output only if the client has left too much of it unread.
// RP3: after Stop or GracefulStop has returned, no handler runs, and no goroutine of the
// server is left.
package rpc
