package virtual

import (
	_ "unsafe" // for go:linkname

	_ "go.etcd.io/etcd/client/v3" // initializes the variable below
)

// neverClosed is the Done channel of the context that etcd's client uses for its watch streams. It is created outside
// the bubble, so a goroutine that waits for it is not durably blocked, and virtual time would stop at the first watch.
//
//go:linkname neverClosed go.etcd.io/etcd/client/v3.valCtxCh
var neverClosed chan struct{}

// A nil channel also means that a context never ends, and needs no goroutine.
func init() {
	if neverClosed == nil {
		panic("etcd's client no longer has the variable valCtxCh: update or delete this file")
	}
	neverClosed = nil
}
