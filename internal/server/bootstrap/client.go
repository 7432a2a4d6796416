package bootstrap

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
)

// A member without an identity cannot use the peer protocol yet, so it sends HTTP requests to the peer port.

const (
	requestTimeout = 2 * time.Second        // limits a request to one member
	ownTimeout     = 10 * time.Second       // limits waitForOwn, and each request of a CA rotation
	ownInterval    = 200 * time.Millisecond // time between the attempts of waitForOwn
)

// peerClient sends requests to the peer ports of members.
type peerClient struct {
	dial func(ctx context.Context, address string) (net.Conn, error)
	urls []string
}

// clusterInfo is what a member knows about its cluster.
type clusterInfo struct {
	from    string // URL of the member
	id      uint64
	token   string // --initial-cluster-token of the member; "": unknown
	members []memberInfo

	used, quota int64 // see HandlerOptions.Space; 0: unknown
}

// memberInfo is a member in the response to GET /members.
type memberInfo struct {
	ID         uint64   `json:"id"`
	PeerURLs   []string `json:"peerURLs"`
	Learner    bool     `json:"isLearner,omitempty"`
	Name       string   `json:"name,omitempty"`
	ClientURLs []string `json:"clientURLs,omitempty"`
}

const clusterHeader = "X-Etcd-Cluster-ID"

// clusters asks all members at once and returns the responses that arrived, with the
// errors of the other requests.
func (c peerClient) clusters(ctx context.Context) (replies []clusterInfo, errs error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	type result struct {
		info clusterInfo
		err  error
	}
	results := make(chan result, len(c.urls))
	for _, address := range c.urls {
		go func() {
			info, err := c.cluster(ctx, address)
			if err != nil {
				err = fmt.Errorf("ask %s for the members: %w", address, err)
			}
			results <- result{info, err}
		}()
	}
	for range c.urls {
		if r := <-results; r.err != nil {
			errs = errors.Join(errs, r.err)
		} else {
			replies = append(replies, r.info)
		}
	}
	return replies, errs
}

func (c peerClient) cluster(ctx context.Context, address string) (clusterInfo, error) {
	info := clusterInfo{from: address}
	header, body, err := exchange(ctx, c.dial, address, http.MethodGet, "/members", nil)
	if err != nil {
		return info, err
	}
	if info.id, err = strconv.ParseUint(header.Get(clusterHeader), 16, 64); err != nil {
		return info, fmt.Errorf("read its cluster ID: %w", err)
	}
	info.token, _ = url.QueryUnescape(header.Get(tokenHeader))
	_, _ = fmt.Sscan(header.Get(spaceHeader), &info.used, &info.quota)
	return info, json.Unmarshal(body, &info.members)
}

// waitForOwn returns the identity of the member that was added to the cluster
// with these peer URLs. The members may not know it yet. It rejects a quota that is too low.
func (c peerClient) waitForOwn(ctx context.Context, dataDir string, urls []string, quota int64) (Identity, error) {
	ctx, cancel := context.WithTimeout(ctx, ownTimeout)
	defer cancel()
	for {
		replies, err := c.clusters(ctx)
		for _, info := range replies {
			for _, m := range info.members {
				if !slices.Equal(slices.Sorted(slices.Values(m.PeerURLs)), slices.Sorted(slices.Values(urls))) {
					continue
				}
				if m.Name != "" {
					return Identity{}, fmt.Errorf("member %x of cluster %x, named %s, has run before, but the data "+
						"directory is empty: %s", m.ID, info.id, m.Name, lostAdvice(dataDir, c.urls))
				}
				if reason := lacksSpace(quota, info.used, info.quota); reason != "" {
					return Identity{}, errors.New(reason)
				}
				return Identity{Cluster: info.id, Member: m.ID, Others: others(info.members)}, nil
			}
		}
		if len(replies) > 0 {
			err = nil
		}
		select {
		case <-ctx.Done():
			if errors.Is(ctx.Err(), context.Canceled) {
				return Identity{}, ctx.Err()
			}
			if err != nil {
				return Identity{}, fmt.Errorf("no member of the cluster to join can be reached: %w", err)
			}
			return Identity{}, fmt.Errorf("no member of the cluster has the peer addresses %s: add this one first (member add), with the addresses of --initial-advertise-peer-urls", strings.Join(urls, ","))
		case <-time.After(ownInterval):
		}
	}
}

// responseMax bounds the response that is read.
const responseMax = 16 << 20

// statusError is a response with a status other than 200.
type statusError struct {
	code int
	text string
}

func (e *statusError) Error() string { return fmt.Sprintf("%d: %s", e.code, e.text) }

// exchange makes one HTTP request at the address of a member, with body as JSON
// unless it is nil.
func exchange(ctx context.Context, dial func(context.Context, string) (net.Conn, error), address, method, path string, body any) (http.Header, []byte, error) {
	conn, err := dial(ctx, address)
	if err != nil {
		return nil, nil, err
	}
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	defer stop()
	var encoded io.Reader
	if body != nil {
		text, err := json.Marshal(body)
		if err != nil {
			return nil, nil, err
		}
		encoded = bytes.NewReader(text)
	}
	host := "member"
	if u, err := url.Parse(address); err == nil && u.Host != "" {
		host = u.Host
	}
	request, err := http.NewRequestWithContext(ctx, method, "http://"+host+path, encoded)
	if err != nil {
		return nil, nil, err
	}
	request.Header.Set("Content-Type", "application/json")
	if err := request.Write(conn); err != nil {
		return nil, nil, err
	}
	response, err := http.ReadResponse(bufio.NewReader(conn), request)
	if err != nil {
		return nil, nil, err
	}
	defer response.Body.Close()
	reply, err := io.ReadAll(io.LimitReader(response.Body, responseMax))
	if err == nil && response.StatusCode != http.StatusOK {
		err = &statusError{response.StatusCode, strings.TrimSpace(string(reply))}
	}
	return response.Header, reply, err
}
