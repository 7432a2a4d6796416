package kvstore

import (
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// ParseCancelReason returns the status with which a server has canceled a watcher. The protocol has only a text for it, which
// is usually that of a gRPC error. Any other text becomes the message of the code Unknown.
func ParseCancelReason(reason string) *status.Status {
	head, message, _ := strings.Cut(reason, " desc = ")
	if message == "" {
		return status.New(codes.Unknown, reason)
	}
	for code := codes.Canceled; code <= codes.Unauthenticated; code++ {
		if strings.HasSuffix(head, "code = "+code.String()) {
			return status.New(code, message)
		}
	}
	return status.New(codes.Unknown, message)
}
