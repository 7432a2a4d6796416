package serve

import (
	"context"
	"log/slog"
	"net"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/kvorum/kvorum/config"
	"github.com/kvorum/kvorum/internal/base/datadir"
	"github.com/kvorum/kvorum/internal/base/netaddr"
	"github.com/kvorum/kvorum/server/restore"
)

// sharedVariables decides whether ETCD_HOST and ETCD_JOIN are meant for this server. Version 0.1.0 reads them as
// --host and --join. Version 0.2.0 ignores them, as package config does, because applications use the same names.
//
// Both mistakes do harm. A member that ignores its variable listens on localhost and leaves its cluster, or bootstraps
// an empty one. A member that obeys the variable of an application exposes its data to the network. So the address
// that the cluster has recorded for the member decides. A new member obeys a valid ETCD_JOIN, and otherwise takes the
// safe side: it ignores ETCD_HOST, with a warning.
type sharedVariables struct {
	decided, obeyed bool   // a reload keeps the decision of the start
	warning         string // set if the variables are obeyed
}

// ResolveShared returns env as a starting server would read it. If that server would obey ETCD_HOST or
// ETCD_JOIN, it also returns a warning.
func ResolveShared(args, env []string) (resolved []string, warning string) {
	var v sharedVariables
	_, _, _ = v.parse(args, env, "kvorum")
	if v.obeyed { // the caller reports the errors of the settings
		ignoring, _, _ := config.Parse(args, env, "kvorum")
		env, _ = renameShared(env, ignoring)
	}
	return env, v.warning
}

// parse is config.Parse for a server that is about to start, or that reloads its settings.
func (v *sharedVariables) parse(args, env []string, called string) (*config.Server, []config.Note, error) {
	ignoring, notes, err := config.Parse(args, env, called)
	renamed, names := renameShared(env, ignoring)
	if len(names) == 0 || (v.decided && !v.obeyed) {
		return ignoring, notes, err
	}
	obeying, obeyingNotes, invalid := config.Parse(args, renamed, called)
	if invalid != nil { // the values do not fit this server
		v.decided = true
		return ignoring, notes, err
	}
	variables := strings.Join(names, " and ")
	remedy := "rename " + variables + " to " + strings.ReplaceAll(variables, "ETCD_", "KVORUM_")
	if !v.decided {
		v.decided = true
		v.obeyed = err != nil || meantForServer(ignoring, obeying) // with an error, only one reading is valid
	}
	if !v.obeyed {
		return ignoring, notes, err
	}
	v.warning = "using " + variables + ", which other programs may set too: " + remedy
	return obeying, append(obeyingNotes, config.Note{Level: slog.LevelWarn, Text: v.warning}), nil
}

// renameShared returns env with ETCD_HOST and ETCD_JOIN under their unambiguous names, and which of the two it has
// renamed. It skips a variable whose setting has another source.
func renameShared(env []string, s *config.Server) (renamed, names []string) {
	renamed = slices.Clone(env)
	for i, pair := range env {
		name, value, _ := strings.Cut(pair, "=")
		setsHost := name == "ETCD_HOST" && s.Host == ""
		setsJoin := name == "ETCD_JOIN" && len(s.Join) == 0
		if setsHost && netaddr.IsName(value) && !(s.IsSet("listen-peer-urls") && s.IsSet("listen-client-urls")) {
			return env, nil // the variables of an application: version 0.1.0 accepts only an IP address
		}
		if value != "" && ((setsHost) || setsJoin) {
			renamed[i], names = "KVORUM_"+strings.TrimPrefix(pair, "ETCD_"), append(names, name)
		}
	}
	slices.Sort(names)
	return renamed, names
}

// meantForServer chooses between the settings without the variables and those with them.
func meantForServer(ignoring, obeying *config.Server) bool {
	if datadir.IsNew(ignoring.DataDir) {
		return len(obeying.Join) > len(ignoring.Join)
	}
	if !listensElsewhere(ignoring, obeying) {
		return false
	}
	recorded := restore.Examine([]string{ignoring.DataDir})[0].PeerURLs
	return covers(obeying.ListenPeerURLs, recorded) && !covers(ignoring.ListenPeerURLs, recorded)
}

// listensElsewhere reports whether the variables add an address of this machine to the peer addresses.
func listensElsewhere(ignoring, obeying *config.Server) bool {
	return slices.ContainsFunc(obeying.ListenPeerURLs, func(u url.URL) bool {
		return u.Port() != "" && !covers(ignoring.ListenPeerURLs, []string{u.String()}) && netaddr.IsLocal(u.Hostname())
	})
}

// covers reports whether a server that listens on some URLs accepts connections to at least one of the others.
func covers(listen config.URLs, others []string) bool {
	for _, text := range others {
		other, err := url.Parse(text)
		if err != nil {
			continue
		}
		for _, u := range listen {
			if u.Port() == other.Port() && sameHost(u.Hostname(), other.Hostname()) {
				return true
			}
		}
	}
	return false
}

// sameHost reports whether a listener on the first host is reachable under the second one.
func sameHost(listen, other string) bool {
	if listen == other || net.ParseIP(listen).IsUnspecified() {
		return true
	}
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	own, _ := net.DefaultResolver.LookupIP(ctx, "ip", listen) // a name without addresses matches nothing
	others, _ := net.DefaultResolver.LookupIP(ctx, "ip", other)
	return slices.ContainsFunc(own, func(ip net.IP) bool { return slices.ContainsFunc(others, ip.Equal) })
}
