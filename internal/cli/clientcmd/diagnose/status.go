// Package diagnose implements the commands that examine a cluster: status, doctor, top and support-bundle.
package diagnose

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/clientcmd/cluster"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// clusterStatus is the output of status. IDs are hexadecimal strings, since
// many JSON parsers round 64-bit numbers.
type clusterStatus struct {
	ClusterID string                `json:"cluster_id"`
	Healthy   bool                  `json:"healthy"`
	Status    health.Verdict        `json:"status"`
	Leader    string                `json:"leader,omitempty"`
	Revision  int64                 `json:"revision"`
	RaftTerm  uint64                `json:"raft_term"`
	Alarms    []string              `json:"alarms"`
	Members   []memberStatus        `json:"members"`
	Following *cluster.FollowStatus `json:"following,omitempty"`
	Autopilot []string              `json:"autopilot,omitempty"` // the autopilot's planned actions

	outdated bool // the verdict counts a member as down that responds to this client and has a leader
}

type memberStatus struct {
	ID          string   `json:"id"`
	Name        string   `json:"name"`
	Endpoint    string   `json:"endpoint"`
	Role        string   `json:"role"`              // leader, follower, learner, replica, witness, or unreachable
	Replica     bool     `json:"replica,omitempty"` // also while it is unreachable
	Version     string   `json:"version,omitempty"` // the etcd version whose API the member serves
	Kvorum      string   `json:"kvorum_version,omitempty"`
	DBSize      int64    `json:"db_size"`
	DBSizeInUse int64    `json:"db_size_in_use"`
	DBSizeQuota int64    `json:"db_size_quota"`
	RaftIndex   uint64   `json:"raft_index"`
	RaftApplied uint64   `json:"raft_applied_index"`
	Errors      []string `json:"errors"`
	Rollouts    int      `json:"rollouts,omitempty"` // those that its restart would interrupt
}

// StatusCommand returns the command status.
func StatusCommand(a *cli.App) *cobra.Command {
	var exitCode, slow bool
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the status of the cluster",
		Long: `Show members, leader, revision, sizes and alarms of the cluster. The list of
members comes from one endpoint, their status from each member. If the cluster follows
another one, show the replication lag. If the autopilot plans an action, such as
replacing a member, show what and when.

With --slow, show the slowest writes of the last hour instead, what they waited for, and
what else their members did at the time.`,
		Example: `
{{program}} status
{{program}} status -w table
{{program}} status -w json
{{program}} status --exit-code || send-alert      # exit code 5 if not healthy
{{program}} status --slow                         # why were writes slow?`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg, err := a.ConfigWithoutQuorum(cmd)
			if err != nil {
				return err
			}
			if slow {
				return slowWrites(a, cmd, cfg)
			}
			status, err := currentStatus(a, cmd, cfg)
			if err != nil {
				return err
			}
			if err := a.Print(cmd, status.output()); err != nil {
				return err
			}
			if exitCode && !status.Healthy {
				return &exit.Failure{Code: exit.Unhealthy} // the output contains the reason
			}
			return nil
		},
	}
	cmd.Flags().BoolVar(&exitCode, "exit-code", false, "exit with code 5 unless the cluster is healthy: all voters are healthy, all are reachable from here, and no alarm is active")
	cmd.SuggestFor = []string{"slow"}
	cmd.Flags().BoolVar(&slow, "slow", false, "show the slowest writes of the last hour and where their time went")
	return cmd
}

// currentStatus reads the status, and reads it once more if a member has started since the verdict was made.
func currentStatus(a *cli.App, cmd *cobra.Command, cfg clientv3.Config) (status clusterStatus, _ error) {
	read := func(ctx context.Context, s *cli.Session) error {
		next, err := readClusterStatus(ctx, a, s, cfg)
		if err == nil {
			status = next
		}
		return err
	}
	err := a.Connect(cmd, read, cli.To(cfg))
	if status.outdated && pause.For(cmd.Context(), recheckDelay) {
		_ = a.Connect(cmd, read, cli.To(cfg), cli.StartupWait(0)) // the first status remains after an error
	}
	return status, err
}

// withToken replaces the password in cfg with the token of a session, for learners, which serve no logins.
func withToken(ctx context.Context, s *cli.Session, cfg clientv3.Config) clientv3.Config {
	if token, err := s.API.Token(ctx, s.Timeout); err == nil {
		cfg.Username, cfg.Password, cfg.Token = "", "", token
	}
	return cfg
}

func readClusterStatus(ctx context.Context, a *cli.App, session *cli.Session, cfg clientv3.Config) (clusterStatus, error) {
	c := session.Client
	// Serializable: the status is needed most when there is no quorum.
	members, err := c.MemberList(ctx, clientv3.WithSerializable())
	if err != nil && len(cfg.Endpoints) > 1 { // a member that is cut off may have outdated users
		limited, cancel := context.WithTimeout(ctx, a.DialTimeout)
		defer cancel()
		if current, failure := c.MemberList(limited); failure == nil {
			members, err = current, nil
		}
	}
	if err != nil {
		return clusterStatus{}, err
	}
	status := clusterStatus{
		ClusterID: printer.HexID(members.Header.GetClusterId()),
		Alarms:    []string{},
		Members:   make([]memberStatus, len(members.Members)),
	}
	responses := make([]*pb.StatusResponse, len(members.Members))
	var requests sync.WaitGroup
	for i, m := range members.Members {
		direct := cfg
		if m.GetIsLearner() && !commandpb.IsReplica(m) {
			direct = withToken(ctx, session, cfg)
		}
		requests.Go(func() { responses[i], status.Members[i] = readMemberStatus(ctx, a, direct, m) })
	}

	// Request the cluster report first: without a quorum, the later requests use up the whole timeout.
	limited, cancel := context.WithTimeout(ctx, 2*a.DialTimeout) // for a member that is cut off, and for the others
	defer cancel()
	r, unknown := askCluster(limited, a, cfg)
	known := r.Cluster
	if r.elsewhere != nil { // the following requests need a quorum
		if s, err := a.Open(ctx, *r.elsewhere, cli.StartupWait(0)); err == nil {
			defer s.Close()
			c = s.Client
		}
	}

	alarms, alarmsErr := c.AlarmList(ctx)
	if alarmsErr != nil {
		status.Alarms = append(status.Alarms, "unknown: "+alarmsErr.Error())
	} else {
		for _, alarm := range alarms.Alarms {
			status.Alarms = append(status.Alarms, fmt.Sprintf("%s on %s", alarm.GetAlarm(), printer.HexID(alarm.GetMemberID())))
		}
	}
	if status.Following, err = cluster.FollowStatusOf(ctx, c); err != nil {
		status.Following = &cluster.FollowStatus{Error: "unknown: " + message(err), Lag: -1}
	}

	requests.Wait() // only now, because a member that does not respond may use up the whole timeout
	leader := ""
	for i, r := range responses {
		if r == nil {
			continue
		}
		status.Revision = max(status.Revision, r.GetHeader().GetRevision())
		if r.GetRaftTerm() >= status.RaftTerm && r.GetLeader() != 0 {
			status.RaftTerm, leader = r.GetRaftTerm(), printer.HexID(r.GetLeader())
		}
		if r.GetLeader() == r.GetHeader().GetMemberId() {
			status.Members[i].Role = "leader"
		}
	}
	status.Leader = leader

	if unknown != nil {
		known = judgeFromHere(members.Members, responses, (*pb.AlarmResponse)(alarms), status.Following)
		if alarmsErr != nil && known.Status.Healthy() {
			known.Status = health.Verdict{ID: "alarms-unknown", Level: health.Warn, Title: "The alarms are unknown.", Text: message(alarmsErr)}
		}
	}
	status.Status = known.Status
	if known.Status.Healthy() {
		status.Status = overrule(ctx, a, cfg, known.Status, status.Members)
	}
	status.Healthy = status.Status.Healthy()
	for _, m := range known.Members {
		i := slices.IndexFunc(status.Members, func(s memberStatus) bool { return s.ID == m.ID.String() })
		if i < 0 {
			continue
		}
		s := &status.Members[i]
		status.outdated = status.outdated || (!m.Answers && responses[i].GetLeader() != 0)
		s.Rollouts = m.Rollouts
		if m.Version != nil {
			s.Kvorum = *m.Version
		}
		if m.Witness && unknown == nil && !m.Answers {
			s.Errors = append(s.Errors, "does not respond to the other members")
		}
		if m.AwaitsSwap {
			s.Errors = append(s.Errors, "has not been swapped yet: start kvorum in place of etcd")
		} else if unknown == nil && !m.Answers && responses[i] != nil && responses[i].GetLeader() == 0 {
			s.Errors = append(s.Errors, "is cut off from the other members")
		}
		if m.Problem != "" {
			s.Errors = append(s.Errors, "does not work: "+string(m.Problem))
		}
		if m.BehindWitness {
			s.Errors = append(s.Errors, "has missed more than the witness keeps")
		}
	}
	for _, p := range known.Autopilot {
		status.Autopilot = append(status.Autopilot, p.Text)
	}
	return status, nil
}

// judgeFromHere computes the cluster's health on the client, for servers that cannot report it: etcd, and members
// without the HTTP API. A response is nil if its member has not sent one.
func judgeFromHere(members []*pb.Member, responses []*pb.StatusResponse, alarms *pb.AlarmResponse, following *cluster.FollowStatus) (c health.Cluster) {
	for _, r := range responses {
		if r.GetLeader() != 0 {
			c.Leader = health.ID(r.GetLeader())
		}
	}
	records := make([]health.Record, len(members))
	for i, m := range members {
		r := responses[i]
		cutOff := c.Leader != 0 && r.GetLeader() == 0 // this member knows no leader, although others do
		records[i] = health.Record{ID: m.GetID(), Name: m.GetName(), Learner: m.GetIsLearner(), Witness: commandpb.IsWitness(m), Answers: r != nil && !cutOff}
		records[i].Replica = commandpb.IsReplica(m)
		if records[i].Witness {
			records[i].Answers = c.Leader != 0 // clients cannot query a witness
		}
	}
	for _, alarm := range alarms.GetAlarms() {
		c.Alarms = append(c.Alarms, health.Alarm{Member: health.ID(alarm.GetMemberID()), Alarm: alarm.GetAlarm().String()})
	}
	if following != nil {
		c.Following = &health.Following{Error: following.Error}
	}
	c.SetMembers(records)
	c.Judge(time.Now())
	return c
}

// readMemberStatus requests the status of a member. It tries the configured
// endpoints first: the member may be unreachable at its advertised URLs from
// here.
func readMemberStatus(ctx context.Context, a *cli.App, cfg clientv3.Config, m *pb.Member) (*pb.StatusResponse, memberStatus) {
	s := memberStatus{ID: printer.HexID(m.GetID()), Name: m.GetName(), Role: "unreachable", Errors: []string{}}
	s.Replica = commandpb.IsReplica(m)
	if commandpb.IsWitness(m) {
		s.Role = "witness" // it serves no clients; the other members report whether it responds
		return nil, s
	}
	endpoints := append(append([]string{}, cfg.Endpoints...), m.GetClientURLs()...)
	if i := slices.IndexFunc(cfg.Endpoints, func(endpoint string) bool { return advertises(m, endpoint) }); i > 0 {
		endpoints[0], endpoints[i] = endpoints[i], endpoints[0] // another endpoint may hang, or forward to this member
	}
	var last error
	forwards := false
	for _, endpoint := range endpoints {
		r, err := statusOf(ctx, a, cfg, endpoint)
		if err != nil {
			last = err
			continue
		}
		if r.GetHeader().GetMemberId() != m.GetID() {
			forwards = forwards || advertises(m, endpoint)
			continue // the endpoint of another member
		}
		s.Endpoint, s.Version = endpoint, r.GetVersion()
		s.DBSize, s.DBSizeInUse, s.DBSizeQuota = r.GetDbSize(), r.GetDbSizeInUse(), r.GetDbSizeQuota()
		s.RaftIndex, s.RaftApplied = r.GetRaftIndex(), r.GetRaftAppliedIndex()
		s.Errors = append(s.Errors, r.GetErrors()...)
		s.Role = "follower"
		if s.Replica {
			s.Role = "replica"
		} else if r.GetIsLearner() {
			s.Role = "learner"
		}
		return r, s
	}
	s.Endpoint = strings.Join(m.GetClientURLs(), ",")
	if forwards {
		s.Errors = append(s.Errors, "forwards its clients to another member, as while kvorum replaces etcd, or "+
			"advertises the URL of another member")
		return nil, s
	}
	if last == nil {
		last = errors.New("advertises no client URL")
	}
	s.Errors = append(s.Errors, whyNoResponse(ctx, a, cfg, m.GetClientURLs(), last))
	return nil, s
}

// advertises reports whether an endpoint, with or without a scheme, is a client URL of a member.
func advertises(m *pb.Member, endpoint string) bool {
	return slices.ContainsFunc(m.GetClientURLs(), func(u string) bool {
		return u == endpoint || strings.HasSuffix(u, "://"+endpoint)
	})
}

// whyNoResponse returns the reason of an error of the last of these endpoints, in one sentence or two.
func whyNoResponse(ctx context.Context, a *cli.App, cfg clientv3.Config, endpoints []string, err error) string {
	if len(endpoints) > 0 && cli.NoResponse(err) {
		last := endpoints[len(endpoints)-1]
		if hint, _ := cli.Probe(ctx, last, a.Only(cfg, last).TLS, cli.ProbeTimeout); hint != "" {
			return strings.TrimSuffix(hint, cli.TryAnother)
		}
	}
	return message(err)
}

// message returns the text of an error without the words that gRPC adds.
func message(err error) string { return status.Convert(err).Message() }

func statusOf(ctx context.Context, a *cli.App, cfg clientv3.Config, endpoint string) (*pb.StatusResponse, error) {
	s, err := a.Open(ctx, a.Only(cfg, endpoint), cli.StartupWait(0))
	if err != nil {
		return nil, err
	}
	defer s.Close()
	// A member that is down must not use up the time of the whole command.
	ctx, cancel := context.WithTimeout(ctx, min(a.DialTimeout, a.CommandTimeout/2))
	defer cancel()
	r, err := s.Status(ctx, endpoint)
	return (*pb.StatusResponse)(r), err
}
