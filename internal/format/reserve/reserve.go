// Package reserve lets a write exceed the quota of its prefix by a small reserve. Workers must write to take jobs, so
// without it a queue that has filled its quota could never be emptied.
//
// Proxies forward the header; etcd and earlier versions ignore it.
package reserve

import (
	"context"

	"google.golang.org/grpc/metadata"
)

// Header is the name of the metadata that requests the reserve. Its value is ignored.
const Header = "kvorum-quota-reserve"

// With returns the context of calls that may use the reserve.
func With(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, Header, "1")
}
