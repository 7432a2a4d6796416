package config

import (
	"context"
	"crypto/sha1"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strings"
)

// DefaultToken is the default of --initial-cluster-token.
const DefaultToken = "etcd-cluster"

// Seed is an initial member of a cluster.
type Seed struct {
	Name     string
	PeerURLs []string // sorted
}

// InitialCluster holds the initial members of a cluster, sorted by name.
type InitialCluster []Seed

// ParseInitialCluster parses NAME=URL,NAME=URL. A name may occur several times,
// a URL only once.
func ParseInitialCluster(text string) (InitialCluster, error) {
	var c InitialCluster
	owners := make(map[string]string)
	for pair := range strings.SplitSeq(text, ",") {
		if pair = strings.TrimSpace(pair); pair == "" {
			continue
		}
		name, address, ok := strings.Cut(pair, "=")
		if name = strings.TrimSpace(name); !ok || name == "" {
			return nil, fmt.Errorf("%q: must be NAME=URL", pair)
		}
		urls, err := ParseURLs([]string{address})
		if err != nil {
			return nil, err
		}
		if len(urls) == 0 {
			return nil, fmt.Errorf("%q: must be NAME=URL", pair)
		}
		peer := urls[0].String()
		if owner, taken := owners[peer]; taken {
			return nil, fmt.Errorf("%s is assigned to both %s and %s", peer, owner, name)
		}
		owners[peer] = name
		if i := slices.IndexFunc(c, func(s Seed) bool { return s.Name == name }); i >= 0 {
			c[i].PeerURLs = append(c[i].PeerURLs, peer)
			slices.Sort(c[i].PeerURLs)
		} else {
			c = append(c, Seed{name, []string{peer}})
		}
	}
	slices.SortFunc(c, func(a, b Seed) int { return strings.Compare(a.Name, b.Name) })
	return c, nil
}

func initialCluster(field *InitialCluster) value {
	return of(field, ParseInitialCluster, func(c InitialCluster) any { return c.String() })
}

// String returns the cluster in the form that ParseInitialCluster accepts.
func (c InitialCluster) String() string {
	var parts []string
	for _, seed := range c {
		for _, peer := range seed.PeerURLs {
			parts = append(parts, seed.Name+"="+peer)
		}
	}
	return strings.Join(parts, ",")
}

// Seed returns the member called name.
func (c InitialCluster) Seed(name string) (Seed, bool) {
	for _, seed := range c {
		if seed.Name == name {
			return seed, true
		}
	}
	return Seed{}, false
}

// MemberID returns the member's ID in a cluster with the given token.
func (s Seed) MemberID(token string) uint64 { return MemberID(s.PeerURLs, token) }

// ClusterID returns the ID of the cluster that these members form with the given
// token.
func (c InitialCluster) ClusterID(token string) uint64 {
	var members []uint64
	for _, seed := range c {
		members = append(members, seed.MemberID(token))
	}
	return ClusterID(members)
}

// MemberID returns an initial member's ID. It is the same as in etcd: the first eight bytes of the SHA-1 of its sorted
// peer URLs and the token.
func MemberID(peerURLs []string, token string) uint64 {
	sum := sha1.Sum([]byte(strings.Join(slices.Sorted(slices.Values(peerURLs)), "") + token))
	return binary.BigEndian.Uint64(sum[:])
}

// ClusterID returns the ID of a cluster with the given initial members. It is the same as in etcd: the first eight
// bytes of the SHA-1 of their sorted IDs.
func ClusterID(members []uint64) uint64 {
	var b []byte
	for _, id := range slices.Sorted(slices.Values(members)) {
		b = binary.BigEndian.AppendUint64(b, id)
	}
	sum := sha1.Sum(b)
	return binary.BigEndian.Uint64(sum[:])
}

// CheckBootstrap returns an error if this member was meant to join a cluster, or if the initial cluster does not
// contain it with its advertised peer URLs. It is meant for members without data;
// later the initial cluster is irrelevant. URLs with a host name and with its
// IP address are equal, which may need DNS lookups.
func (s *Server) CheckBootstrap(ctx context.Context) error {
	if s.JoinToken != "" && len(s.Join) == 0 {
		return errors.New("config: --join-token requires --join with the address of a member: without it, this member would bootstrap its own cluster")
	}
	seed, ok := s.InitialCluster.Seed(s.Name)
	if !ok {
		var names []string
		for _, seed := range s.InitialCluster {
			names = append(names, seed.Name)
		}
		return fmt.Errorf("config: --name=%s is not in --initial-cluster, which contains %s", s.Name, strings.Join(names, ", "))
	}
	advertised := s.InitialAdvertisePeerURLs.Strings()
	if slices.Equal(seed.PeerURLs, advertised) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	if slices.Equal(resolved(ctx, seed.PeerURLs), resolved(ctx, advertised)) {
		return nil
	}
	return fmt.Errorf("config: --initial-cluster says that %s is at %s, but --initial-advertise-peer-urls says %s: make both the same",
		s.Name, strings.Join(seed.PeerURLs, ","), strings.Join(advertised, ","))
}

// resolved returns the addresses, sorted, with host names replaced by IP
// addresses where they resolve.
func resolved(ctx context.Context, addresses []string) []string {
	var all []string
	for _, address := range addresses {
		if u, err := url.Parse(address); err == nil {
			if ips, err := net.DefaultResolver.LookupNetIP(ctx, "ip", u.Hostname()); err == nil && len(ips) > 0 {
				// One of several spellings of an IPv6 address.
				first := slices.MinFunc(ips, netip.Addr.Compare).Unmap()
				u.Host = net.JoinHostPort(first.String(), u.Port())
			}
			address = u.String()
		}
		all = append(all, address)
	}
	slices.Sort(all)
	return all
}
