package app

import (
	"context"
	"encoding/json"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/client/apiclient"
)

// RequestAPI sends one request to a path below /api/v1/, with body as JSON unless it is nil. It decodes the response
// and also returns it unchanged.
func (a *App) RequestAPI(
	cmd *cobra.Command, cfg clientv3.Config, q apiclient.Request, body, into any,
) (raw json.RawMessage, err error) {
	if body != nil {
		if q.Body, err = json.Marshal(body); err != nil {
			return nil, err
		}
	}
	err = a.CallWith(cmd, cfg, func(ctx context.Context, _ *clientv3.Client) (err error) {
		api := a.APIClient(cfg)
		defer api.Close()
		raw, err = CallJSON(ctx, api, q, into)
		return err
	})
	return raw, err
}
