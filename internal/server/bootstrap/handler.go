package bootstrap

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/server/api"
	"github.com/kvorum/kvorum/internal/server/storage/failstop"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/server/takeover"
	"github.com/kvorum/kvorum/internal/system/certificate"
)

// Handler serves members that have no identity yet, on the peer port. It responds even before Start: initial members
// ask each other which of them have run before, and must not block on each other's responses.
type Handler struct {
	member  atomic.Pointer[http.ServeMux] // nil until Start
	waiting atomic.Pointer[waiting]       // nil if this member does not wait for the others
}

// waiting is what a member says while it waits for the responses of the others. See joiner.mayBootstrap and
// joiner.mayForce.
type waiting struct {
	bootstrapper string // address of the member that bootstraps the cluster; empty if this member has data
	name         string // this member's name; empty if it is rejoining, so that its data does not count
}

const (
	bootstrapperHeader = "Kvorum-Founder"
	nameHeader         = "Kvorum-Name"
	rejoinHeader       = "Kvorum-Rejoins"

	// tokenHeader contains the --initial-cluster-token of a member, escaped.
	tokenHeader = "Kvorum-Cluster-Token"

	// spaceHeader contains the results of HandlerOptions.Space, separated by a space.
	spaceHeader = "Kvorum-Space"
)

func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if mux := h.member.Load(); mux != nil {
		mux.ServeHTTP(w, r)
		return
	}
	if own := h.waiting.Load(); own != nil && own.name == "" {
		w.Header().Set(rejoinHeader, "true")
	} else if own != nil {
		w.Header().Set(nameHeader, own.name)
		if own.bootstrapper != "" {
			w.Header().Set(bootstrapperHeader, own.bootstrapper)
		}
	}
	http.Error(w, "this member is starting", http.StatusServiceUnavailable)
}

// HandlerOptions connects a Handler to a running member.
type HandlerOptions struct {
	Cluster uint64
	View    func() *state.View
	Members api.Members
	Token   string // the value of --initial-cluster-token
	Logger  *slog.Logger

	// Authority is the CA that issues the members' certificates. If it is not nil, the handler serves only members,
	// and new ones get a copy of the CA in exchange for a join token.
	Authority *certificate.Authority

	// CertificateDir does the same as Authority, also on a witness that does not have the key of the CA.
	CertificateDir string

	// Space returns the size of the data and this member's quota, in bytes. nil: any quota is accepted.
	Space func() (used, quota int64)

	// Settings returns the settings in effect. nil: they are not served.
	Settings func() []api.Setting

	// Rotation serves "kvorum cert rotate". nil: the CA cannot be rotated.
	Rotation Rotation

	// TrustLocal is set if members on the same machine need no certificate.
	TrustLocal bool

	// Recovered reports whether View is recent enough to decide who may join. nil: it is.
	Recovered func() bool

	// HasLeader reports whether the member knows a leader. Barrier returns nil once a quorum has confirmed that leader.
	// If they are nil, the member is assumed to have a quorum.
	HasLeader func() bool
	Barrier   func(context.Context) error
}

// Start makes h respond on behalf of the running member.
func (h *Handler) Start(o HandlerOptions) {
	if o.Authority != nil {
		o.CertificateDir = filepath.Dir(o.Authority.File())
	}
	mux := http.NewServeMux()
	respond := func(w http.ResponseWriter, body any) {
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set(clusterHeader, strconv.FormatUint(o.Cluster, 16))
		w.Header().Set(tokenHeader, url.QueryEscape(o.Token))
		_ = json.NewEncoder(w).Encode(body) // fails only if the client is gone
	}
	mux.HandleFunc("POST /authority", o.enroll)
	mux.HandleFunc("POST "+witnessCertificatePath, o.afterRecovery(o.certifyWitness))
	mux.HandleFunc("GET "+rotationPath, o.forMembers(o.rotation))
	mux.HandleFunc("POST "+rotationPath, o.forMembers(o.rotation))
	if o.Settings != nil && o.CertificateDir != "" { // without the built-in CA, there are no join tokens
		mux.HandleFunc("GET "+settingsPath, o.forMembers(func(w http.ResponseWriter, _ *http.Request) { respond(w, o.equalSettings()) }))
	}
	mux.HandleFunc("GET /members", o.forMembers(func(w http.ResponseWriter, r *http.Request) {
		view := o.View()
		if view.Index == 0 {
			http.Error(w, "this member is joining and does not know the members yet", http.StatusServiceUnavailable)
			return
		}
		all := []memberInfo{}
		for _, m := range view.Members() {
			all = append(all, infoOf(m))
		}
		w.Header().Set(takeover.AwaitedHeader, awaited(view))
		if o.Space != nil {
			used, quota := o.Space()
			w.Header().Set(spaceHeader, fmt.Sprint(used, quota))
		}
		if continued, ok := view.Lineage.Etcd(); ok {
			outcome := takeover.Outcome{Log: continued, HasLeader: o.HasLeader == nil || o.HasLeader()}
			text, _ := json.Marshal(outcome) // Numbers and booleans can always be encoded.
			w.Header().Set(takeover.OutcomeHeader, string(text))
		}
		respond(w, all)
	}))
	for _, path := range []string{memberPath, witnessPath, replicaPath} {
		mux.HandleFunc("POST "+path, o.afterRecovery(o.forMembers(func(w http.ResponseWriter, r *http.Request) {
			added, err := o.add(r, path)
			if err != nil {
				http.Error(w, err.text, err.code)
				return
			}
			respond(w, infoOf(added))
		})))
	}
	mux.HandleFunc("GET /raft/stream/", o.stopEtcd)
	mux.HandleFunc("GET /version", func(w http.ResponseWriter, r *http.Request) {
		respond(w, map[string]string{"etcdserver": api.ServerVersion, "etcdcluster": api.ClusterVersion})
	})
	h.member.Store(mux)
}

// afterRecovery rejects requests while the member's users and members may be out of date.
func (o HandlerOptions) afterRecovery(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if o.Recovered != nil && !o.Recovered() {
			http.Error(w, "this member is starting", http.StatusServiceUnavailable)
			return
		}
		next(w, r)
	}
}

// stopEtcd makes an etcd member exit if it has missed the takeover. It can never have a leader again, but its clients
// would stay connected, miss all events and lose their leases. etcd requests a message stream from each peer, and exits
// without changing its data if the response is 410 Gone.
//
// A member without a quorum never does so: the others may have been rolled back, and etcd may be serving again.
func (o HandlerOptions) stopEtcd(w http.ResponseWriter, r *http.Request) {
	const versionHeader = "X-Server-Version"
	id, err := strconv.ParseUint(r.Header.Get("X-Server-From"), 16, 64)
	ours := err == nil && r.Header.Get(clusterHeader) == strconv.FormatUint(o.Cluster, 16)
	if !ours || !failstop.MissedTakeover(o.View(), state.MemberID(id)) || !o.hasQuorum(r.Context()) {
		http.NotFound(w, r)
		return
	}
	o.Logger.Warn("stopping etcd on a member, so that its clients move to the others; start kvorum there, "+
		"and keep its data directory although etcd asks you to delete it", "peer-id", strconv.FormatUint(id, 16))
	w.Header().Set(versionHeader, r.Header.Get(versionHeader)) // echo the version: etcd ignores the status from an older peer
	http.Error(w, "kvorum has taken over this cluster", http.StatusGone)
}

func (o HandlerOptions) hasQuorum(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	return o.Barrier == nil || o.Barrier(ctx) == nil
}

// awaited returns the value of takeover.AwaitedHeader: in a cluster that continues the data of another one, the members
// that have never run.
func awaited(v *state.View) string {
	var ids []string
	for _, m := range v.Members() {
		if v.Lineage.Origin == lineage.Restored && v.Run(m.ID) == (state.Run{}) {
			ids = append(ids, strconv.FormatUint(uint64(m.ID), 16))
		}
	}
	return strings.Join(ids, ",")
}

func infoOf(m state.Member) memberInfo {
	return memberInfo{uint64(m.ID), m.PeerURLs, m.Learner, m.Name, m.ClientURLs}
}
