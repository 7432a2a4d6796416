package main

import (
	"bytes"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"net/http"

	"github.com/kvorum/kvorum/test/bench/internal/users/driver"
)

// httpClient uses /api/v1/kv, or etcd's JSON gateway. It has an HTTP/1.1 connection for each user.
type httpClient struct {
	conns    *http.Client
	endpoint string
	isEtcd   bool
}

func newHTTPClient(endpoint string, trust *tls.Config, isEtcd bool) httpClient {
	return httpClient{&http.Client{Transport: &http.Transport{TLSClientConfig: trust, MaxIdleConnsPerHost: math.MaxInt}}, endpoint, isEtcd}
}

func (c httpClient) Close() { c.conns.CloseIdleConnections() }

func (c httpClient) Prepare(u driver.User) (func() error, error) {
	sender := func(method, path string, body []byte) func() error {
		return func() error { return send(c.conns, method, c.endpoint+path, body) }
	}
	key := "/" + u.Name
	put, get := sender(http.MethodPut, "/api/v1/kv?key="+key, u.Value), sender(http.MethodGet, "/api/v1/kv?key="+key, nil)
	if c.isEtcd {
		pair, _ := json.Marshal(map[string][]byte{"key": []byte(key), "value": u.Value})
		query, _ := json.Marshal(map[string][]byte{"key": []byte(key)})
		put, get = sender(http.MethodPost, "/v3/kv/put", pair), sender(http.MethodPost, "/v3/kv/range", query)
	}
	if u.Operation == driver.HTTPGet {
		return get, put()
	}
	return put, nil
}

func send(c *http.Client, method, url string, body []byte) error {
	request, err := http.NewRequest(method, url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	response, err := c.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if response.StatusCode/100 != 2 {
		return fmt.Errorf("%s %s: %s: %s", method, url, response.Status, text)
	}
	return err
}
