package folders

import (
	"context"
	"errors"
	"fmt"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/feature/release/plan"
)

// readQuotas returns the quotas that the user may see. They only improve errors, so it returns none if the server does
// not list them.
func readQuotas(get apiclient.Getter) (quotas []plan.Quota) {
	var list apiclient.Quotas
	if _, err := get("quotas", nil, &list); err != nil {
		return nil
	}
	for _, q := range list.Prefixes {
		quotas = append(quotas, plan.Quota{
			Prefix: q.Name(),
			Keys:   int64(q.Keys), KeysMax: int64(q.KeysMax), Bytes: int64(q.Bytes), BytesMax: int64(q.BytesMax),
		})
	}
	return quotas
}

// checkQuotas returns an error if changes that may need several transactions exceed the quota of a prefix.
func checkQuotas(get apiclient.Getter, all []plan.Change) error {
	if assumedLimits.Fit(all) == len(all) {
		return nil
	}
	if f := quotaFailure(plan.CheckQuotas(readQuotas(get), all, false)); f != nil {
		f.Hint = "Nothing was changed. " + f.Hint
		return f
	}
	return nil
}

// explainNoSpace adds the cause and a remedy to the error with which the store has rejected the remaining changes.
func explainNoSpace(ctx context.Context, s *cli.Session, remaining []plan.Change, err error) *exit.Failure {
	if f := quotaFailure(plan.CheckQuotas(readQuotas(s.Getter(ctx)), remaining, true)); f != nil {
		f.Err = fmt.Errorf("%w (%w)", f.Err, err)
		return f
	}
	return s.Explain(ctx, err)
}

func quotaFailure(err error) *exit.Failure {
	var exceeded *plan.QuotaError
	if !errors.As(err, &exceeded) {
		return nil
	}
	hint := "An administrator can raise the quota: {{program}} " + exceeded.Remedy
	return &exit.Failure{Code: exit.Error, Err: err, Hint: hint}
}
