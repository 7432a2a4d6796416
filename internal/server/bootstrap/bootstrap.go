// Package bootstrap determines a server's member and cluster IDs: it reads the data directory, bootstraps a cluster,
// or joins a running one. On the peer port, it also serves the requests of other servers that do the same.
//
//	B1: Inspect decides how a server starts without changing a file.
//	B2: a rejoin sets the old data aside only after the cluster has accepted the new member.
//	B3: a server never uses the data of an unfinished Fill.
package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/server/consensus/member"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// Options configures how a server bootstraps or joins a cluster. The fields have no defaults.
type Options struct {
	Settings *config.Server

	// DialPeer connects to the peer port of a member, DialClient to a client port.
	DialPeer, DialClient func(ctx context.Context, address string) (net.Conn, error)

	// PeerScheme and ClientScheme are assumed for addresses of --join that have
	// none: http or https.
	PeerScheme, ClientScheme string

	// Handler responds to the other members while this one starts.
	Handler *Handler

	Logger *slog.Logger
}

// Begin returns the identity for a member without data, and the cluster's first state if it is an initial member. It
// waits until the cluster has accepted the member.
func Begin(ctx context.Context, o Options) (Identity, state.Genesis, error) {
	if o.Settings.Witness && len(o.Settings.Join) == 0 {
		return Identity{}, state.Genesis{}, errors.New("a witness joins a running cluster: set --join to the address of a member")
	}
	if o.Settings.Replica && len(o.Settings.Join) == 0 {
		return Identity{}, state.Genesis{},
			errors.New("a read replica joins a running cluster: set --join to the address of a member")
	}
	if len(o.Settings.Join) > 0 {
		id, err := newJoiner(o).run(ctx)
		if err != nil || id.Joined {
			return id, state.Genesis{}, err
		}
		self := state.Member{ID: state.MemberID(id.Member), PeerURLs: o.Settings.InitialAdvertisePeerURLs.Strings()}
		return id, member.Genesis(id.Cluster, []state.Member{self}), nil
	}
	s, err := initialCluster(ctx, o.Settings, o.Logger)
	if err != nil {
		return Identity{}, state.Genesis{}, err
	}
	others := peerClient{dial: o.DialPeer, urls: otherInitialPeerURLs(s)}
	if s.InitialClusterState == "existing" {
		o.Logger.Info("looking for the cluster to join", "members", others.urls, "name", s.Name)
		id, err := others.waitForOwn(ctx, s.DataDir, s.InitialAdvertisePeerURLs.Strings(), s.Requests.Quota())
		return id, state.Genesis{}, err
	}
	return bootstrapCluster(ctx, s, others, o.Logger)
}

// bootstrapCluster returns the identity of an initial member and the cluster's first state.
func bootstrapCluster(ctx context.Context, s *config.Server, others peerClient, log *slog.Logger) (Identity, state.Genesis, error) {
	own, _ := s.InitialCluster.Seed(s.Name)
	id := Identity{
		Cluster: s.InitialCluster.ClusterID(s.InitialClusterToken),
		Member:  own.MemberID(s.InitialClusterToken),
	}

	// Reject an initial member that has run before and lost its data directory: it has forgotten its votes and
	// acknowledged entries. The other initial members may not be running yet, so errors are ignored.
	responses, _ := others.clusters(ctx)
	for _, response := range responses {
		for _, m := range response.members {
			if response.id == id.Cluster && m.ID == id.Member && m.Name != "" {
				return id, state.Genesis{}, fmt.Errorf("member %x of cluster %x has already been bootstrapped, but "+
					"%s is empty: %s", id.Member, id.Cluster, s.DataDir, lostAdvice(s.DataDir, others.urls))
			}
			if response.id != id.Cluster && m.Name != "" && s.InitialClusterToken != config.DefaultToken && response.token != "" && response.token != s.InitialClusterToken {
				// A different, explicit token means that the operator intends to replace the running cluster.
				log.Warn("an initial member of this new cluster still runs in another one: this member waits until it is started again, with an empty data directory and the new --initial-cluster-token",
					"member", m.Name, "address", response.from, "its-token", response.token)
				break
			}
			if response.id != id.Cluster && m.Name != "" {
				return id, state.Genesis{}, fmt.Errorf("%s, of --initial-cluster, already runs in cluster %x, but this member would bootstrap cluster %x: to join the running cluster, add this member to it (member add) and set --initial-cluster-state=existing; otherwise correct --initial-cluster or --initial-cluster-token", m.Name, response.id, id.Cluster)
			}
		}
	}

	var initialMembers []state.Member
	for _, seed := range s.InitialCluster {
		initialMembers = append(initialMembers, state.Member{ID: state.MemberID(seed.MemberID(s.InitialClusterToken)), PeerURLs: seed.PeerURLs})
	}
	return id, member.Genesis(id.Cluster, initialMembers), nil
}

func otherInitialPeerURLs(s *config.Server) (urls []string) {
	for _, seed := range s.InitialCluster {
		if seed.Name != s.Name {
			urls = append(urls, seed.PeerURLs...)
		}
	}
	return urls
}

// initialCluster returns the settings with the initial cluster, which DNS or a
// discovery service may provide.
func initialCluster(ctx context.Context, s *config.Server, log *slog.Logger) (*config.Server, error) {
	completed := *s
	var err error
	switch {
	case s.Discovery.SRV != "":
		completed.InitialCluster, err = s.LookupSRV(ctx, net.DefaultResolver)
	case s.Discovery.Token != "":
		completed.InitialClusterToken = s.Discovery.Token
		completed.InitialCluster, err = discover(ctx, s, log)
	default:
		return s, s.CheckBootstrap(ctx)
	}
	if err == nil {
		log.Info("discovered the initial cluster", "initial-cluster", completed.InitialCluster.String())
	}
	return &completed, err
}
