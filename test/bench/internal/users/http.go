package main

import (
	"bytes"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net/http"

	"github.com/kvorum/kvorum/test/bench/internal/users/driver"
)

// httpUser connects a user of /api/v1/kv, or of etcd's JSON gateway. It has one HTTP/1.1 connection.
func httpUser(u driver.User, trust *tls.Config, isEtcd bool) (func() error, func(), error) {
	c := &http.Client{Transport: &http.Transport{TLSClientConfig: trust}}
	sender := func(method, path string, body []byte) func() error {
		return func() error { return send(c, method, u.Endpoints[0]+path, body) }
	}
	key := "/" + u.Name
	put, get := sender(http.MethodPut, "/api/v1/kv?key="+key, u.Value), sender(http.MethodGet, "/api/v1/kv?key="+key, nil)
	if isEtcd {
		pair, _ := json.Marshal(map[string][]byte{"key": []byte(key), "value": u.Value})
		query, _ := json.Marshal(map[string][]byte{"key": []byte(key)})
		put, get = sender(http.MethodPost, "/v3/kv/put", pair), sender(http.MethodPost, "/v3/kv/range", query)
	}
	if u.Operation == driver.HTTPGet {
		return get, c.CloseIdleConnections, put()
	}
	return put, c.CloseIdleConnections, nil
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
