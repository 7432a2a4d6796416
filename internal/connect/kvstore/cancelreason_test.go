package kvstore

import (
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func FuzzParseCancelReason(f *testing.F) {
	f.Add(uint8(6), "etcdserver: permission denied")
	f.Add(uint8(15), "rpc error: code = OK desc = nested")
	f.Add(uint8(0), " desc = ")
	f.Fuzz(func(t *testing.T, n uint8, text string) {
		if text == "" {
			return
		}
		if s := ParseCancelReason(text); s.Err() == nil || s.Message() == "" {
			t.Errorf("%q becomes %v", text, s)
		}
		code := 1 + codes.Code(n)%codes.Unauthenticated
		if s := ParseCancelReason(status.Error(code, text).Error()); s.Code() != code || s.Message() != text {
			t.Errorf("%v with %q becomes %v", code, text, s)
		}
	})
}
