package folders

import (
	"context"
	"math"
	"slices"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/feature/release/plan"
)

// assumedLimits are the limits below which changes are not checked against those of the cluster.
var assumedLimits = plan.Limits{Changes: 128, Bytes: 256 << 10}

// fits reports whether the cluster accepts changes in one transaction. Clients do not know its limits, so the changes
// are sent with a condition that is never true. The real write reports any other error.
func fits(ctx context.Context, a *cli.App, c *clientv3.Client, changes []plan.Change) bool {
	if assumedLimits.Fit(changes) == len(changes) && (len(changes) != 1 || changes[0].Size() < assumedLimits.Bytes) {
		return true
	}
	if clientLimits(a, len(changes)).Fit(changes) < len(changes) {
		return false
	}
	probe := slices.Clone(changes)
	probe[0].Revision = math.MaxInt64
	_, err := commitStep(ctx, a, c, probe)
	return !plan.ExceedsLimits(err)
}

// checkSize returns an error if the largest change does not fit in a request.
func checkSize(ctx context.Context, a *cli.App, c *clientv3.Client, all []plan.Change) error {
	largest := plan.Largest(all)
	if fits(ctx, a, c, []plan.Change{largest}) {
		return nil
	}
	return &exit.Failure{
		Code: exit.Error,
		Err:  plan.TooLarge(largest),
		Hint: "Nothing was changed. Shorten the value, or raise --max-request-bytes on the members and for this command.",
	}
}

// severalSteps is printed before changes that do not fit in one transaction.
const severalSteps = "This needs several transactions, so readers can see a partial change."
