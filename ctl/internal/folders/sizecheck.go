package folders

import (
	"context"
	"fmt"
	"math"
	"slices"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/ctl/internal/app"
	"github.com/kvorum/kvorum/ctl/internal/exit"
)

// probedBytesMin is the size from which a change is checked against the limits of the cluster.
const probedBytesMin = 256 << 10

// checkSize returns an error if the largest change does not fit in a request. The limit of the cluster is not known
// to clients, so the change is sent in a transaction whose condition is never true.
func checkSize(ctx context.Context, a *app.App, c *clientv3.Client, all []change) error {
	if len(all) == 0 {
		return nil
	}
	largest := slices.MaxFunc(all, func(x, y change) int { return x.size() - y.size() })
	if largest.size() < probedBytesMin {
		return nil
	}
	largest.revision = math.MaxInt64
	if _, err := commitStep(ctx, a, c, []change{largest}); !tooLarge(err) {
		return nil // the write reports any other error
	}
	return &exit.Failure{
		Code: exit.Error,
		Err: fmt.Errorf("the key %.200q has %d bytes, which exceeds the size limit of a request",
			largest.key(), len(largest.op.ValueBytes())),
		Hint: "Nothing was changed. Shorten the value, or raise --max-request-bytes on the members and for this command.",
	}
}
