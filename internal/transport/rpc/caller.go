package rpc

import "context"

// caller caches the result of Caller for calls with the same headers.
type caller struct {
	head  *head
	value any
}

// Caller returns a value that depends only on the connection and the headers of a call, such as
// its user. A connection reuses the result of find for calls with the same headers while valid
// accepts it, and a call keeps its first result.
//
// ctx is the context that the handler received. For any other context, Caller calls find.
func Caller(ctx context.Context, valid func(any) bool, find func() any) any {
	s, ok := ctx.(*stream)
	if !ok {
		return find()
	}
	if s.caller == nil {
		cache := &s.c.caller
		if s.isCarried() {
			cache = &s.defined.caller
		}
		last := cache.Load()
		if last == nil || last.head != s.head || !valid(last.value) {
			last = &caller{head: s.head, value: find()}
			cache.Store(last)
		}
		s.caller = last
	}
	return s.caller.value
}
