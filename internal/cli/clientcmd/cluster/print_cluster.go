package cluster

import (
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/dustin/go-humanize"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/prototext"

	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/protocol/commandpb"
)

// endpointHealth, endpointStatus and endpointHash are the results of one
// endpoint. Their JSON names are etcdctl's.
type endpointHealth struct {
	Endpoint string `json:"endpoint"`
	Health   bool   `json:"health"`
	Took     string `json:"took"`
	Error    string `json:"error,omitempty"`
}

type endpointStatus struct {
	Endpoint string             `json:"Endpoint"`
	Status   *pb.StatusResponse `json:"Status"`
}

type endpointHash struct {
	Endpoint string             `json:"Endpoint"`
	HashKV   *pb.HashKVResponse `json:"HashKV"`
}

// healthOutput returns the output of endpoint health. As in etcdctl, the simple format writes unhealthy endpoints to
// stderr.
func healthOutput(all []endpointHealth, stderr io.Writer) printer.Output {
	return printer.Output{
		JSON: all,
		Simple: func(p *printer.Printer) {
			for _, h := range all {
				if h.Error == "" {
					p.Linef("%s is healthy: successfully committed proposal: took = %v", h.Endpoint, h.Took)
				} else {
					fmt.Fprintf(stderr, "%s is unhealthy: failed to commit proposal: %v\n", h.Endpoint, h.Error)
				}
			}
		},
		Fields: func(p *printer.Printer) {
			for _, h := range all {
				p.Quoted("Endpoint", h.Endpoint)
				p.Field("Health", h.Health)
				p.Field("Took", h.Took)
				p.Field("Error", h.Error)
				p.Linef("")
			}
		},
		Table: func() (header []string, rows [][]string) {
			for _, h := range all {
				rows = append(rows, []string{h.Endpoint, strconv.FormatBool(h.Health), h.Took, h.Error})
			}
			return []string{"endpoint", "health", "took", "error"}, rows
		},
	}
}

func statusOutput(all []endpointStatus) printer.Output {
	table := func() (header []string, rows [][]string) {
		for _, e := range all {
			s := e.Status
			rows = append(rows, []string{
				e.Endpoint,
				printer.HexID(s.GetHeader().GetMemberId()),
				s.GetVersion(),
				s.GetStorageVersion(),
				humanize.Bytes(uint64(s.GetDbSize())),
				humanize.Bytes(uint64(s.GetDbSizeInUse())),
				strconv.FormatInt(unusedPercent(s), 10) + "%",
				humanize.Bytes(uint64(s.GetDbSizeQuota())),
				strconv.FormatBool(s.GetLeader() == s.GetHeader().GetMemberId()),
				strconv.FormatBool(s.GetIsLearner()),
				strconv.FormatUint(s.GetRaftTerm(), 10),
				strconv.FormatUint(s.GetRaftIndex(), 10),
				strconv.FormatUint(s.GetRaftAppliedIndex(), 10),
				strings.Join(s.GetErrors(), ", "),
				s.GetDowngradeInfo().GetTargetVersion(),
				strconv.FormatBool(s.GetDowngradeInfo().GetEnabled()),
			})
		}
		return []string{
			"endpoint", "ID", "version", "storage version", "db size", "in use", "percentage not in use", "quota",
			"is leader", "is learner", "raft term", "raft index", "raft applied index", "errors",
			"downgrade target version", "downgrade enabled",
		}, rows
	}
	return printer.Output{
		JSON:   all,
		Simple: printer.Joined(table),
		Fields: func(p *printer.Printer) {
			for _, e := range all {
				s := e.Status
				p.Header(s.GetHeader())
				p.Quoted("Version", s.GetVersion())
				p.Quoted("StorageVersion", s.GetStorageVersion())
				p.Field("DBSize", s.GetDbSize())
				p.Field("DBSizeInUse", s.GetDbSizeInUse())
				p.Field("DBSizeQuota", s.GetDbSizeQuota())
				p.Field("Leader", s.GetLeader())
				p.Field("IsLearner", s.GetIsLearner())
				p.Field("RaftIndex", s.GetRaftIndex())
				p.Field("RaftAppliedIndex", s.GetRaftAppliedIndex())
				p.Field("Errors", s.GetErrors())
				p.Quoted("Endpoint", e.Endpoint)
				p.Quoted("DowngradeTargetVersion", s.GetDowngradeInfo().GetTargetVersion())
				p.Field("DowngradeEnabled", s.GetDowngradeInfo().GetEnabled())
				p.Linef("")
			}
		},
		Table: table,
	}
}

func unusedPercent(s *pb.StatusResponse) int64 {
	if s.GetDbSize() <= 0 {
		return 0
	}
	return 100 - s.GetDbSizeInUse()*100/s.GetDbSize()
}

func hashOutput(all []endpointHash) printer.Output {
	table := func() (header []string, rows [][]string) {
		for _, e := range all {
			rows = append(rows, []string{
				e.Endpoint,
				strconv.FormatUint(uint64(e.HashKV.GetHash()), 10),
				strconv.FormatInt(e.HashKV.GetHashRevision(), 10),
			})
		}
		return []string{"endpoint", "hash", "hash revision"}, rows
	}
	return printer.Output{
		JSON:   all,
		Simple: printer.Joined(table),
		Fields: func(p *printer.Printer) {
			for _, e := range all {
				p.Header(e.HashKV.GetHeader())
				p.Quoted("Endpoint", e.Endpoint)
				p.Field("Hash", e.HashKV.GetHash())
				p.Field("HashRevision", e.HashKV.GetHashRevision())
				p.Linef("")
			}
		},
		Table: table,
	}
}

func memberListOutput(r *pb.MemberListResponse, hex bool) printer.Output {
	table := func() (header []string, rows [][]string) {
		for _, m := range r.GetMembers() {
			status := "started"
			if m.GetName() == "" {
				status = "unstarted" // a member publishes its name at its first start
			} else if commandpb.IsWitness(m) {
				status = "witness"
			} else if commandpb.IsReplica(m) {
				status = "replica"
			}
			rows = append(rows, []string{
				printer.HexID(m.GetID()), status, m.GetName(),
				strings.Join(m.GetPeerURLs(), ","), strings.Join(m.GetClientURLs(), ","),
				strconv.FormatBool(m.GetIsLearner()),
			})
		}
		return []string{"ID", "Status", "Name", "Peer Addrs", "Client Addrs", "Is Learner"}, rows
	}
	ans := printer.Output{
		Message: r,
		Simple:  printer.Joined(table),
		Fields: func(p *printer.Printer) {
			p.Header(r.GetHeader())
			for _, m := range r.GetMembers() {
				p.ID("ID", m.GetID())
				p.Quoted("Name", m.GetName())
				for _, u := range m.GetPeerURLs() {
					p.Quoted("PeerURL", u)
				}
				for _, u := range m.GetClientURLs() {
					p.Quoted("ClientURL", u)
				}
				p.Field("IsLearner", m.GetIsLearner())
				if commandpb.IsWitness(m) {
					p.Field("IsWitness", true)
				}
				if commandpb.IsReplica(m) {
					p.Field("IsReplica", true)
				}
				p.Linef("")
			}
		},
		Table: table,
	}
	if hex {
		ans.JSON = hexMembers(r)
	}
	return ans
}

// memberAddOutput includes the settings to start the new member with.
func memberAddOutput(r *pb.MemberAddResponse, name string, settings []config.EqualSetting) printer.Output {
	return printer.Output{
		Message: r,
		Simple: func(p *printer.Printer) {
			what := "added to"
			if r.GetMember().GetIsLearner() {
				what = "added as learner to"
			}
			changed(p, r.GetHeader(), r.GetMember().GetID(), what)
			var cluster []string
			for _, m := range r.GetMembers() {
				memberName := m.GetName()
				if m.GetID() == r.GetMember().GetID() {
					memberName = name
				}
				for _, u := range m.GetPeerURLs() {
					cluster = append(cluster, memberName+"="+u)
				}
			}
			p.Linef("")
			for _, s := range settings { // first, because scripts take the last four lines
				p.Linef("%s", s.Variable())
			}
			p.Linef("ETCD_NAME=%q", name)
			p.Linef("ETCD_INITIAL_CLUSTER=%q", strings.Join(cluster, ","))
			p.Linef("ETCD_INITIAL_ADVERTISE_PEER_URLS=%q", strings.Join(r.GetMember().GetPeerURLs(), ","))
			p.Linef("ETCD_INITIAL_CLUSTER_STATE=\"existing\"")
		},
	}
}

func memberChangeOutput(r printer.Response, id uint64, what string) printer.Output {
	return printer.Output{Message: r, Simple: func(p *printer.Printer) { changed(p, r.GetHeader(), id, what) }}
}

func changed(p *printer.Printer, h *pb.ResponseHeader, id uint64, what string) {
	p.Linef("Member %16x %s cluster %16x", id, what, h.GetClusterId())
}

func moveLeaderOutput(r *pb.MoveLeaderResponse, from, to uint64) printer.Output {
	return printer.Output{Message: r, Simple: func(p *printer.Printer) {
		p.Linef("Leadership transferred from %s to %s", printer.HexID(from), printer.HexID(to))
	}}
}

// hexMembers returns the only JSON output in which etcdctl honours --hex.
func hexMembers(r *pb.MemberListResponse) any {
	type header struct {
		ClusterID string `json:"cluster_id"`
		MemberID  string `json:"member_id"`
		Revision  int64  `json:"revision,omitempty"`
		RaftTerm  uint64 `json:"raft_term,omitempty"`
	}
	type member struct {
		ID         string   `json:"ID"`
		Name       string   `json:"name,omitempty"`
		PeerURLs   []string `json:"peerURLs,omitempty"`
		ClientURLs []string `json:"clientURLs,omitempty"`
		IsLearner  bool     `json:"isLearner,omitempty"`
	}
	h := r.GetHeader()
	members := []member{}
	for _, m := range r.GetMembers() {
		members = append(members, member{printer.HexID(m.GetID()), m.GetName(), m.GetPeerURLs(), m.GetClientURLs(), m.GetIsLearner()})
	}
	return struct {
		Header  header   `json:"header"`
		Members []member `json:"members"`
	}{
		header{printer.HexID(h.GetClusterId()), printer.HexID(h.GetMemberId()), h.GetRevision(), h.GetRaftTerm()},
		members,
	}
}

func alarmOutput(r *pb.AlarmResponse) printer.Output {
	return printer.Output{
		Message: r,
		Simple: func(p *printer.Printer) {
			for _, alarm := range r.GetAlarms() {
				p.Linef("%s", prototext.MarshalOptions{}.Format(alarm))
			}
		},
		Fields: func(p *printer.Printer) {
			p.Header(r.GetHeader())
			for _, alarm := range r.GetAlarms() {
				p.ID("MemberID", alarm.GetMemberID())
				p.Field("AlarmType", alarm.GetAlarm())
				p.Linef("")
			}
		},
		Table: func() (header []string, rows [][]string) {
			for _, alarm := range r.GetAlarms() {
				rows = append(rows, []string{printer.HexID(alarm.GetMemberID()), alarm.GetAlarm().String()})
			}
			return []string{"member", "alarm"}, rows
		},
	}
}
