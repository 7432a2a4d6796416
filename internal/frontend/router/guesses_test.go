package router

import (
	"context"
	"fmt"
	"net/http/httptest"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
)

// loginStore responds to all logins with one result.
type loginStore struct {
	grpc.ClientConnInterface
	err error
}

func (s loginStore) Invoke(context.Context, string, any, any, ...grpc.CallOption) error { return s.err }

func TestLogins_DoNotConfirmGuesses(t *testing.T) {
	cache, accepting, throttling := newLogins(), loginStore{}, loginStore{err: rpctypes.ErrGRPCRequestTooManyRequests}
	expect := func(store loginStore, address, password string, accepted bool) {
		t.Helper()
		r := httptest.NewRequest("GET", "/", nil)
		r.RemoteAddr = address + ":1"
		r.SetBasicAuth("user", password)
		if _, err := callerOf(r, store, cache).Current(t.Context()); (err == nil) != accepted {
			t.Fatalf("%q from %s: %v", password, address, err)
		}
	}
	expect(accepting, "a", "secret", true)
	for i := range 20 {
		expect(throttling, "a", "outdated", false)
		expect(throttling, "b", fmt.Sprint("guess", i), false)
	}
	expect(throttling, "a", "secret", true)
	expect(throttling, "b", "secret", false)
	expect(accepting, "b", "secret", true)
	expect(throttling, "b", "secret", true)
}
