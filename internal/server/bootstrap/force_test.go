package bootstrap

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// While a majority runs without it, a member that continues alone would be a second cluster.
func TestMayForce_NotWhileAMajorityRuns(t *testing.T) {
	member := func(cluster string) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set(clusterHeader, cluster)
			io.WriteString(w, "[]")
		})
	}
	runs, waits, joins, bootstraps := member("a"), new(Handler), new(Handler), new(Handler)
	waits.waiting.Store(&waiting{name: "m"}) // with data, and --force-new-cluster
	bootstraps.waiting.Store(&waiting{"x:2380", "m"})
	for _, tt := range []struct {
		name    string
		others  []http.Handler // nil: it cannot be reached
		learner bool           // the last one
		refused bool
	}{
		{"both others run", []http.Handler{runs, runs}, false, true},
		{"both others are to continue alone, too", []http.Handler{waits, waits}, false, true},
		{"one of two others runs", []http.Handler{nil, runs}, false, false},
		{"one of one", []http.Handler{runs}, false, false},
		{"two of four", []http.Handler{runs, runs, nil, nil}, false, false},
		{"three of four", []http.Handler{runs, runs, runs, nil}, false, true},
		{"a voter and a learner", []http.Handler{runs, runs}, true, false},
		{"others without data", []http.Handler{joins, bootstraps}, false, false},
		{"another cluster", []http.Handler{member("b"), member("b")}, false, false},
		{"no others", nil, false, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			members := []state.Member{{ID: 100, PeerURLs: []string{"http://127.0.0.1:1"}}}
			for i, handler := range tt.others {
				m := state.Member{ID: state.MemberID(i + 1), Learner: tt.learner && i == len(tt.others)-1, PeerURLs: []string{"unreachable"}}
				if handler != nil {
					server := httptest.NewServer(handler)
					defer server.Close()
					m.PeerURLs = append(m.PeerURLs, server.URL)
				}
				members = append(members, m)
			}
			err := MayContinueAlone(t.Context(), Options{
				Settings: &config.Server{Name: "m0"}, Handler: new(Handler),
				DialPeer: func(ctx context.Context, address string) (net.Conn, error) {
					if address == "unreachable" {
						return nil, errors.New("refused")
					}
					return new(net.Dialer).DialContext(ctx, "tcp", strings.TrimPrefix(address, "http://"))
				},
			}, Identity{Cluster: 0xa, Member: 100}, members)
			if (err != nil) != tt.refused {
				t.Errorf("got %v", err)
			}
		})
	}
}

func TestMayForce_Auto(t *testing.T) {
	without, with, starting := new(Handler), new(Handler), new(Handler)
	without.waiting.Store(&waiting{"a:2380", "b"})
	with.waiting.Store(&waiting{name: "b"})
	rejoining := new(Handler)
	rejoining.waiting.Store(&waiting{})
	for _, tt := range []struct {
		other *Handler // nil: it cannot be reached
		want  string   // in the reason; empty: it may
	}{
		{nil, ""},
		{without, ""},
		{rejoining, ""},
		{with, "http://b:2380 has data, too"},
		{starting, "http://b:2380 is starting"},
	} {
		server := httptest.NewServer(tt.other)
		defer server.Close()
		j := newJoiner(Options{
			Settings: &config.Server{
				Name: "a", Join: []string{"a:2380", "b:2380"}, InitialClusterState: "auto",
				InitialAdvertisePeerURLs: config.URLs{{Scheme: "http", Host: "a:2380"}},
			},
			DialPeer: func(ctx context.Context, _ string) (net.Conn, error) {
				if tt.other == nil {
					return nil, errors.New("refused")
				}
				return new(net.Dialer).DialContext(ctx, "tcp", server.Listener.Addr().String())
			},
			PeerScheme: "http", Handler: new(Handler),
		})
		j.reachTimeout = time.Nanosecond
		err := j.mayForce(t.Context())
		if tt.want == "" && err != nil || tt.want != "" && (err == nil || !strings.Contains(err.Error(), tt.want)) {
			t.Errorf("got %v, want %q", err, tt.want)
		}
	}
}
