package bootstrap

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/kvorum/kvorum/internal/config"
)

// With --join, a server adds itself to a running cluster: it finds a member, which
// adds it as a learner (admit.go), and requests its promotion once it has all data
// (promote.go). Both requests go to the peer port, with the credentials of members.

const (
	reachTimeout = 30 * time.Second // limits the time without reaching any member
	addTimeout   = 15 * time.Second // limits one request to be added
	joinInterval = time.Second      // time between attempts
	logInterval  = time.Minute      // time after which an unchanged reason for waiting is logged again
)

// joiner adds this server to a running cluster.
type joiner struct {
	Options
	request      joinRequest
	reachTimeout time.Duration
}

func newJoiner(o Options) *joiner {
	s, rejoins := o.Settings, rejoins(o.Settings.DataDir)
	return &joiner{
		Options: o,
		request: joinRequest{
			Name: s.Name, PeerURLs: s.InitialAdvertisePeerURLs.Strings(), Token: explicit(s.InitialClusterToken),
			Replace: s.InitialClusterState == "auto" || rejoins, Rejoin: rejoins,
			Quota: s.Requests.Quota(),
		},
		reachTimeout: reachTimeout,
	}
}

// explicit returns a token unless it is the default, which need not match.
func explicit(token string) string {
	if token == config.DefaultToken {
		return ""
	}
	return token
}

// run retries until the cluster has added this member, or until this member has to bootstrap the cluster, and returns
// its identity.
func (j *joiner) run(ctx context.Context) (Identity, error) {
	if j.auto() || j.request.Rejoin {
		own := &waiting{}
		if !j.request.Rejoin {
			own = &waiting{j.Settings.Join[0], j.request.Name}
		}
		j.Handler.waiting.Store(own)
		defer j.Handler.waiting.Store(nil)
	}
	j.Logger.Info("looking for the cluster to join", "join", j.Settings.Join, "name", j.request.Name, "peer-urls", j.request.PeerURLs)
	reached := time.Now()
	logged, loggedAt := "", time.Time{}
	for {
		id, err := j.attempt(ctx)
		if err == nil && !id.Joined {
			j.Logger.Info("bootstrapping the cluster: no member in --join has data", "cluster-id", fmt.Sprintf("%x", id.Cluster))
			return id, nil
		}
		if err == nil {
			message := "added to the cluster as a learner; it becomes a voter once it has all data"
			if j.Settings.Witness {
				message = "added to the cluster as a witness; it votes once it has the log"
			}
			if j.Settings.Replica {
				message = "added to the cluster as a read replica; it serves clients once it has all data"
			}
			if spare := j.Settings.Spare; spare > 0 {
				message = fmt.Sprintf("added to the cluster as a spare; it replaces a voter that has been unreachable for %v", spare)
			}
			j.Logger.Info(message, "cluster-id", fmt.Sprintf("%x", id.Cluster), "member-id", fmt.Sprintf("%x", id.Member))
			return id, nil
		}
		response := (*statusError)(nil)
		switch answered := errors.As(err, &response); {
		case answered && response.code == http.StatusConflict:
			return Identity{}, j.conflict(response.text)
		case answered && response.code == http.StatusBadRequest && j.PeerScheme == "http":
			return Identity{}, errors.New("join: the members use TLS: run the command that 'kvorum join-token' prints on one of them, or set the --peer-cert-file, --peer-key-file and --peer-trusted-ca-file of the cluster")
		case answered && response.code == http.StatusServiceUnavailable:
			reached = time.Now()
		case j.request.Rejoin && time.Since(reached) > j.reachTimeout:
			return Identity{}, fmt.Errorf("rejoin: no member can be reached: check that one runs at %s. If the "+
				"certificates of this member are not those of the cluster, run the command that 'kvorum join-token "+
				"--rejoin' prints on a member. If %s: %w", strings.Join(j.Settings.Join, ","),
				quorumAdvice(j.Settings.DataDir), err)
		case !j.auto() && time.Since(reached) > j.reachTimeout:
			return Identity{}, fmt.Errorf("join: no member can be reached: check that one runs at an address of --join, that it listens on more than localhost if it is on another machine, and that either both use TLS or neither does: %w", err)
		}
		reason := strings.ReplaceAll(err.Error(), "\n", "; ")
		if response != nil {
			reason = response.text
		}
		if reason != logged || time.Since(loggedAt) > logInterval {
			logged, loggedAt = reason, time.Now()
			attrs := []any{"reason", reason}
			if j.request.Rejoin || (j.request.Replace && response != nil) {
				attrs = append(attrs, "remedy", "if "+quorumAdvice(j.Settings.DataDir))
			}
			j.Logger.Warn("waiting to be added to the cluster", attrs...)
		}
		select {
		case <-ctx.Done():
			return Identity{}, ctx.Err()
		case <-time.After(joinInterval):
		}
	}
}

// conflict converts a member's reason for rejecting the join into an error. If the reason is a lost data directory,
// which all versions describe with the same words, it substitutes advice with this machine's paths.
func (j *joiner) conflict(reason string) error {
	if before, _, lost := strings.Cut(reason, emptyDirectory); lost {
		reason = before + emptyDirectory + ": " + lostAdvice(j.Settings.DataDir, j.Settings.Join)
	}
	return fmt.Errorf("join: %s", reason)
}

// attempt requests to be added from each member that can be found, until one
// accepts.
func (j *joiner) attempt(ctx context.Context) (Identity, error) {
	found, err := j.find(ctx)
	if err != nil && j.auto() {
		if err = j.mayBootstrap(ctx); err == nil {
			return NewIdentity(), nil
		}
	}
	if err != nil {
		return Identity{}, err
	}
	for _, info := range found[1:] {
		if info.id != found[0].id {
			return Identity{}, &statusError{http.StatusConflict, fmt.Sprintf(
				"%s and %s belong to different clusters: keep those of one in --join", found[0].from, info.from)}
		}
	}
	for _, info := range found {
		var added memberInfo
		if added, err = j.requestFrom(ctx, info.from); err == nil {
			return Identity{
				Cluster: info.id, Member: added.ID, Joined: true, Others: others(info.members),
				Witness: j.Settings.Witness, Replica: j.Settings.Replica,
			}, nil
		}
		if response, ok := errors.AsType[*statusError](err); ok && response.code == http.StatusConflict {
			break
		}
	}
	return Identity{}, err
}

func (j *joiner) auto() bool { return j.Settings.InitialClusterState == "auto" && !j.request.Rejoin }

// mayBootstrap returns nil if this member has to bootstrap the cluster, and otherwise the reason why not. The first
// member in --join bootstraps once all others have confirmed that they have no data. A member keeps its data unless
// its disk is lost, so at the time of the first response none had data, and no cluster existed that a second one
// could harm.
func (j *joiner) mayBootstrap(ctx context.Context) error {
	addresses := j.addresses(j.PeerScheme)
	bootstrapper := j.Settings.Join[0]
	if j.Settings.Replica {
		return errors.New("no member with data can be reached, and a read replica cannot bootstrap a cluster")
	}
	if !slices.Contains(j.request.PeerURLs, addresses[0]) {
		return fmt.Errorf("no member with data can be reached; if none has any, %s bootstraps the cluster", bootstrapper)
	}
	answered := map[string]string{j.request.Name: addresses[0]} // detects addresses that lead to the same member
	for _, address := range addresses[1:] {
		one, cancel := context.WithTimeout(ctx, requestTimeout)
		header, _, err := exchange(one, j.DialPeer, address, http.MethodGet, "/members", nil)
		cancel()
		switch expected := header.Get(bootstrapperHeader); expected {
		case bootstrapper:
			name := header.Get(nameHeader)
			if other, twice := answered[name]; twice {
				return fmt.Errorf("%s is answered by %s, as is %s: give each member its own --name and address", address, name, other)
			}
			answered[name] = address
		case "":
			return fmt.Errorf("no member with data can be reached; this one bootstraps the cluster once all others in --join have confirmed that they have none: ask %s: %v", address, err)
		default:
			return fmt.Errorf("%s expects that %s bootstraps the cluster: give all members the same --join", address, expected)
		}
	}
	return nil
}

func (j *joiner) requestFrom(ctx context.Context, address string) (added memberInfo, err error) {
	ctx, cancel := context.WithTimeout(ctx, addTimeout)
	defer cancel()
	path := memberPath
	switch {
	case j.Settings.Witness:
		path = witnessPath
	case j.Settings.Replica:
		path = replicaPath
	}
	_, body, err := exchange(ctx, j.DialPeer, address, http.MethodPost, path, j.request)
	if err == nil {
		err = json.Unmarshal(body, &added)
	}
	if err != nil {
		return added, fmt.Errorf("ask %s: %w", address, err)
	}
	return added, nil
}

// find returns the responses of all members that can be reached, at least one. The
// addresses of --join may be those of peer ports or of client ports.
func (j *joiner) find(ctx context.Context) ([]clusterInfo, error) {
	found, err := peerClient{j.DialPeer, j.addresses(j.PeerScheme)}.clusters(ctx)
	if len(found) > 0 {
		return found, nil
	}
	if j.auto() {
		return nil, err // in this mode, --join lists only peer addresses
	}
	for _, address := range j.addresses(j.ClientScheme) {
		others, clientErr := j.peerURLs(ctx, address)
		if clientErr != nil {
			err = errors.Join(err, fmt.Errorf("ask %s as a client: %w", address, clientErr))
			continue
		}
		found, clientErr = peerClient{j.DialPeer, others}.clusters(ctx)
		if len(found) > 0 {
			return found, nil
		}
		err = errors.Join(err, clientErr)
	}
	return nil, err
}

// addresses returns the addresses of --join, with a scheme where there is none.
func (j *joiner) addresses(scheme string) []string {
	var all []string
	for _, address := range j.Settings.Join {
		if !strings.Contains(address, "://") {
			address = scheme + "://" + address
		}
		all = append(all, address)
	}
	return all
}

// peerURLs requests the peer URLs of all members from a client port.
func (j *joiner) peerURLs(ctx context.Context, address string) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	_, body, err := exchange(ctx, j.DialClient, address, http.MethodPost, "/v3/cluster/member/list", struct{}{})
	if err != nil {
		return nil, err
	}
	var response pb.MemberListResponse
	if err := (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(body, &response); err != nil {
		return nil, fmt.Errorf("read the members: %w", err)
	}
	var urls []string
	for _, m := range response.Members {
		urls = append(urls, m.PeerURLs...)
	}
	return urls, nil
}
