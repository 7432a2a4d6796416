package bootstrap

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

func TestJoinRequest_Conflicts(t *testing.T) {
	members := []state.Member{
		{ID: 0xa, Name: "a", PeerURLs: []string{"http://10.0.0.1:2380"}},
		{ID: 0xb, PeerURLs: []string{"http://b:2380", "http://10.0.0.2:2380"}, Learner: true},
	}
	local := []state.Member{{ID: 0xa, Name: "a", PeerURLs: []string{"http://localhost:2380"}}}
	for _, tt := range []struct {
		story   string
		request joinRequest
		members []state.Member
		token   string
		want    string // in the reason; empty: no conflict
	}{
		{"a new one", joinRequest{"c", []string{"http://c:2380"}, "", false, false, 0}, members, "", ""},
		{"one that was added and never ran", joinRequest{"b", []string{"http://10.0.0.2:2380", "http://b:2380"}, "", false, false, 0}, members, "", ""},
		{"one that has lost its directory", joinRequest{"a", []string{"http://10.0.0.1:2380"}, "", false, false, 0}, members, "", "has run at http://10.0.0.1:2380 before"},
		{"one with the name of another", joinRequest{"a", []string{"http://c:2380"}, "", false, false, 0}, members, "", "the name a belongs to member a"},
		{"one that listens for itself alone", joinRequest{"c", []string{"http://[::1]:2380"}, "", false, false, 0}, members, "", "members on other machines cannot reach this member"},
		{"all on one machine", joinRequest{"c", []string{"http://127.0.0.1:3380"}, "", false, false, 0}, local, "", ""},
		{"a first member that listens for itself alone", joinRequest{"c", []string{"http://c:2380"}, "", false, false, 0}, local, "", "member a has the address http://localhost:2380"},
		{"the same token", joinRequest{"c", []string{"http://c:2380"}, "x", false, false, 0}, members, "x", ""},
		{"no token in particular", joinRequest{"c", []string{"http://c:2380"}, "", false, false, 0}, members, "x", ""},
		{"another token", joinRequest{"c", []string{"http://c:2380"}, "y", false, false, 0}, members, "x", "a different --initial-cluster-token"},
	} {
		got := tt.request.conflict(tt.members, tt.token)
		if got == "" && tt.want != "" || !strings.Contains(got, tt.want) || got != "" && tt.want == "" {
			t.Errorf("%s: got %q, want %q", tt.story, got, tt.want)
		}
	}
}

func TestJoin_NamesTheMemberThatIsMissing(t *testing.T) {
	members := []state.Member{{ID: 0xa, Name: "a"}, {ID: 0xb, Name: "b"}, {ID: 0xc, Name: "c", Learner: true}}
	for down, want := range map[state.MemberID]string{
		0xb: "b cannot be reached: start it, or if it is permanently lost, run 'kvorum member remove b'",
		0xc: "connected for only a few seconds", // a learner is not needed
	} {
		if got := missing(members, func(id state.MemberID) bool { return id != down }); !strings.Contains(got, want) {
			t.Errorf("%x is down: %q, want %q", uint64(down), got, want)
		}
	}
}

func TestJoin_NoMemberReached(t *testing.T) {
	dial := func(ctx context.Context, address string) (net.Conn, error) {
		return nil, errors.New("refused")
	}
	j := newJoiner(Options{
		Settings: &config.Server{Name: "c", Join: []string{"127.0.0.1:1"}},
		DialPeer: dial, DialClient: dial, PeerScheme: "http", ClientScheme: "http",
		Logger: slog.New(slog.DiscardHandler),
	})
	j.reachTimeout = time.Nanosecond
	_, err := j.run(t.Context())
	if err == nil || !strings.Contains(err.Error(), "no member can be reached: check that one runs at an address of --join") {
		t.Errorf("join without members: %v", err)
	}
}

// Wildcards in DNS, and addresses that have moved to another pod, can lead to a member that is asked already.
func TestJoin_FoundsOnlyIfEachAddressIsAnotherMember(t *testing.T) {
	joining := new(Handler)
	server := httptest.NewServer(joining)
	defer server.Close()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	log := logLines(func(line string) {
		if strings.Contains(line, "is answered by a, as is") {
			cancel()
		}
	})
	j := newJoiner(Options{
		Settings: &config.Server{
			Name: "a", Join: []string{"a:2380", "b:2380"}, InitialClusterState: "auto",
			InitialAdvertisePeerURLs: config.URLs{{Scheme: "http", Host: "a:2380"}},
		},
		DialPeer: func(ctx context.Context, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", server.Listener.Addr().String())
		},
		PeerScheme: "http", Handler: joining, Logger: slog.New(slog.NewTextHandler(log, nil)),
	})
	if id, err := j.run(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("it bootstraps %v, %v, although b may have data", id, err)
	}
}

// logLines is called with each line.
type logLines func(string)

func (l logLines) Write(line []byte) (int, error) {
	l(string(line))
	return len(line), nil
}

func TestLacksSpace(t *testing.T) {
	const used = 100
	for _, tt := range []struct {
		own, cluster int64
		refused      bool
	}{
		{own: 50, cluster: 200, refused: true},
		{own: 50, cluster: -1, refused: true},
		{own: 150, cluster: 200},
		{own: 100, cluster: 100}, // a full cluster replaces a member
		{own: -1, cluster: 200},
		{own: 0, cluster: 200}, // an earlier version
	} {
		if reason := lacksSpace(tt.own, used, tt.cluster); (reason != "") != tt.refused {
			t.Errorf("%+v: %q", tt, reason)
		}
	}
}
