package bootstrap

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/transport/grpcdial"
	"github.com/kvorum/kvorum/internal/transport/tlsfiles"
)

// registry is the key prefix through which the initial members of a cluster discover each other in another cluster.
// /_etcd/registry/TOKEN/_config/size contains their number, and each writes name=URL to
// /_etcd/registry/TOKEN/members/ID. The first to register become the initial members.
const registry = "/_etcd/registry/"

const registryInterval = time.Second // time between discovery attempts

// Permanent errors, which are not retried. Their texts are etcd's.
var (
	errSizeNotFound = errors.New("discovery: size key not found")
	errSizeBad      = errors.New("discovery: size key is bad")
	errFull         = errors.New("discovery: cluster is full")
	errPeerURL      = errors.New("discovery: invalid peer URL")
)

// discover registers this member below its token, and returns the initial cluster once all its members have
// registered.
func discover(ctx context.Context, s *config.Server, log *slog.Logger) (config.InitialCluster, error) {
	log.Info("registering with the discovery service", "discovery-endpoints", s.Discovery.Endpoints)
	c, err := registryClient(s.Discovery, log)
	if err != nil {
		return nil, fmt.Errorf("discovery: %w", err)
	}
	defer c.Close()
	own := config.InitialCluster{{Name: s.Name, PeerURLs: s.InitialAdvertisePeerURLs.Strings()}}
	r := registration{
		kv: c, prefix: registry + s.Discovery.Token, timeout: s.Discovery.RequestTimeout,
		key:   registry + s.Discovery.Token + "/members/" + strconv.FormatUint(own[0].MemberID(s.Discovery.Token), 16),
		value: own.String(),
	}
	logged := ""
	for {
		found, missing, err := r.attempt(ctx)
		switch {
		case err == nil && missing == 0:
			return found, nil
		case errors.Is(err, errSizeNotFound), errors.Is(err, errSizeBad), errors.Is(err, errFull), errors.Is(err, errPeerURL):
			return nil, err
		case err == nil:
			err = fmt.Errorf("%d members are missing", missing)
		}
		if reason := err.Error(); reason != logged {
			logged = reason
			log.Info("waiting for the other members", "discovery-token", s.Discovery.Token, "discovery-endpoints", s.Discovery.Endpoints, "reason", reason)
		}
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(registryInterval):
		}
	}
}

func registryClient(d config.Discovery, log *slog.Logger) (*clientv3.Client, error) {
	spec := &clientv3.ConfigSpec{
		Endpoints: d.Endpoints, RequestTimeout: d.RequestTimeout, DialTimeout: d.DialTimeout,
		KeepAliveTime: d.KeepAliveTime, KeepAliveTimeout: d.KeepAliveTimeout,
		Secure: &clientv3.SecureConfig{InsecureTransport: d.InsecureTransport, InsecureSkipVerify: d.InsecureSkipVerify},
	}
	if d.User != "" {
		user, password, both := strings.Cut(d.User, ":")
		if !both {
			password = d.Password
		}
		spec.Auth = &clientv3.AuthConfig{Username: user, Password: password}
	}
	o, err := clientv3.NewClientConfig(spec, zap.NewNop())
	if err != nil {
		return nil, err
	}
	warn := func(problem error) { log.Warn("a TLS file for discovery is damaged", "error", problem) }
	files := tlsfiles.Files{Cert: d.CertFile, Key: d.KeyFile, CA: d.CAFile, Warn: warn}
	if err := files.Apply(o); err != nil {
		return nil, err
	}
	o.DialOptions = append(o.DialOptions, grpcdial.Option())
	return tlsfiles.NewClient(*o)
}

// registration is the entry of this member.
type registration struct {
	kv         clientv3.KV
	prefix     string
	key, value string
	timeout    time.Duration
}

// attempt writes the entry if it is missing. It returns the cluster, or the number of initial members that have not
// registered yet.
func (r registration) attempt(ctx context.Context) (found config.InitialCluster, missing int, err error) {
	ctx, cancel := context.WithTimeout(ctx, r.timeout)
	defer cancel()
	look := []clientv3.Op{clientv3.OpGet(r.prefix + "/_config/size"), clientv3.OpGet(r.prefix+"/members/", clientv3.WithPrefix())}
	response, err := r.kv.Txn(ctx).Then(look...).Commit()
	if err != nil {
		return nil, 0, err
	}
	size, entries, err := read(response)
	if err != nil {
		return nil, 0, err
	}
	isOwn := func(kv *mvccpb.KeyValue) bool { return string(kv.Key) == r.key }
	if !slices.ContainsFunc(entries, isOwn) {
		if len(entries) >= size {
			return nil, 0, errFull
		}
		// Others register at the same time: whether this one is among the first is known
		// only afterwards.
		if _, err := r.kv.Put(ctx, r.key, r.value); err != nil {
			return nil, 0, err
		}
		return r.attempt(ctx)
	}
	if len(entries) < size {
		return nil, size - len(entries), nil
	}
	if entries = entries[:size]; !slices.ContainsFunc(entries, isOwn) {
		return nil, 0, errFull
	}
	var pairs []string
	for _, kv := range entries {
		pairs = append(pairs, string(kv.Value))
	}
	if found, err = config.ParseInitialCluster(strings.Join(pairs, ",")); err != nil {
		return nil, 0, fmt.Errorf("%w: %w", errPeerURL, err)
	}
	if len(found) != size {
		return nil, 0, fmt.Errorf("%w: two of the members %s have the same name", errPeerURL, strings.Join(pairs, ","))
	}
	return found, 0, nil
}

// read returns the size of the cluster, and the entries in the order of their creation.
func read(response *clientv3.TxnResponse) (size int, entries []*mvccpb.KeyValue, err error) {
	sizes := response.Responses[0].GetResponseRange().Kvs
	if len(sizes) == 0 {
		return 0, nil, errSizeNotFound
	}
	if size, err = strconv.Atoi(string(sizes[0].Value)); err != nil || size <= 0 {
		return 0, nil, errSizeBad
	}
	for _, kv := range response.Responses[1].GetResponseRange().Kvs {
		if strings.Contains(string(kv.Value), "=") {
			entries = append(entries, kv)
		}
	}
	slices.SortFunc(entries, func(a, b *mvccpb.KeyValue) int { return cmp.Compare(a.CreateRevision, b.CreateRevision) })
	return size, entries, nil
}
