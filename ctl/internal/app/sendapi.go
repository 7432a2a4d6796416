package app

import (
	"context"
	"encoding/json"
	"net/url"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/apiclient"
)

// SendAPI sends one request with any method to a path below /api/v1/, and passes the response to use.
func (a *App) SendAPI(cmd *cobra.Command, method, path string, query url.Values, use func(json.RawMessage) error) error {
	cfg, err := a.Config(cmd)
	if err != nil {
		return err
	}
	return a.WithClientOf(cmd, cfg, func(ctx context.Context, _ *clientv3.Client) error {
		api := a.apiClient(cfg)
		defer api.Close()
		ctx, cancel := context.WithTimeout(ctx, a.CommandTimeout)
		defer cancel()
		body, err := getJSON(ctx, api, apiclient.Request{Method: method, Path: path, Query: query}, new(any))
		if err != nil {
			return err
		}
		return use(body)
	})
}
