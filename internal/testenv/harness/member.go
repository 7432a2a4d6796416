// Package harness has what all clusters of tests share: a member's flags, the bootstrap, and the waits for a server and a leader.
//
// Tests of features use package cluster, which builds on it. Suites that need control over the command line use it directly.
// It neither builds nor links a server, so any test may import it.
package harness

import (
	"cmp"
	"strings"
)

// A Member is the identity of a server, which stays the same across its restarts.
type Member struct {
	Name    string // empty: the server's default
	DataDir string

	ClientURL string // at which it listens, and which it advertises
	PeerURL   string // at which it listens

	// AdvertisedPeerURL is the URL that the other members call, such as that of a relay. Empty: the server's default.
	AdvertisedPeerURL string
}

// OnHost returns the identity of a member that has a host of its own, such as a network namespace, and uses the default ports there.
func OnHost(name, dataDir, host string) Member {
	peerURL := "http://" + host + ":2380"
	return Member{Name: name, DataDir: dataDir, ClientURL: "http://" + host + ":2379", PeerURL: peerURL, AdvertisedPeerURL: peerURL}
}

// Flags returns the flags of the member, followed by more. kvorum and etcd accept them, and of two values for one flag
// both use the later one.
func (m Member) Flags(more ...string) []string {
	flags := []string{
		"--data-dir=" + m.DataDir,
		"--listen-client-urls=" + m.ClientURL,
		"--advertise-client-urls=" + m.ClientURL,
		"--listen-peer-urls=" + m.PeerURL,
	}
	if m.Name != "" {
		flags = append(flags, "--name="+m.Name)
	}
	if m.AdvertisedPeerURL != "" {
		flags = append(flags, "--initial-advertise-peer-urls="+m.AdvertisedPeerURL)
	}
	return append(flags, more...)
}

// InitialCluster returns the flag --initial-cluster for some servers. identify returns the identity of one.
func InitialCluster[Server any](servers []Server, identify func(Server) Member) string {
	var seeds []string
	for _, s := range servers {
		m := identify(s)
		seeds = append(seeds, m.Name+"="+cmp.Or(m.AdvertisedPeerURL, m.PeerURL))
	}
	return "--initial-cluster=" + strings.Join(seeds, ",")
}
