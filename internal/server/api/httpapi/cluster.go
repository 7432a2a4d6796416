package httpapi

import (
	"encoding/json"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/monitoring/health"
)

// cluster returns what this member knows of the cluster.
func (mon *monitor) cluster(r *request) (*health.Cluster, error) {
	view, now := mon.backend.View(), mon.backend.Status()
	total, used := mon.backend.Size()
	c := &health.Cluster{
		ID: health.ID(now.Cluster), Version: mon.options.Version, Time: health.Time{Time: time.Now()},
		Member: health.ID(now.Member), Leader: health.ID(now.Leader), LeaderSince: health.Time{Time: mon.backend.Traffic().LeaderSince}, Term: uint64(now.Term),
		Revision: int64(view.Revision), Compacted: max(0, int64(view.Compacted)),
		Alarms: []health.Alarm{}, Autopilot: []health.Plan[health.ID]{},
		Space:   health.Space{Used: total, Free: total - used, GrowthPerDay: mon.samples.growth()},
		Clients: health.Clients{Leases: view.LeaseCount()},
		Auth:    view.Users().Enabled(), TLS: r.TLS != nil, AutoCompaction: compacts(mon.options.Settings()),
	}
	if mon.options.Name != "" {
		c.Name = &mon.options.Name
	}
	if quota := mon.gate.Requests().Quota(); quota >= 0 {
		c.Space.Quota = &quota
	}
	keys, err := view.Range(&pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, CountOnly: true})
	if err != nil {
		return nil, err
	}
	c.Keys = keys.Count
	for _, one := range view.Alarms(pb.AlarmType_NONE) {
		c.Alarms = append(c.Alarms, health.Alarm{Member: health.ID(one.MemberID), Alarm: one.Alarm.String(), Cause: view.AlarmCause(one).String()})
	}
	since, _, err := view.TimeOf(max(1, view.Compacted))
	if err != nil {
		return nil, err
	}
	c.HistorySince = health.Time{Time: milliseconds(since)}
	mon.addFollowing(r, c)
	if b := mon.options.Backups; b != nil {
		c.Backup = &health.Backup{Location: b.Location(), EverySeconds: b.Interval().Seconds(), Damaged: b.Damaged()}
	}
	c.SetMembers(mon.ask())
	if mon.gate.Auth.AllowNow(r.ctx, operator.check) == nil { // the findings name other users
		c.AddClientCertificates()
	}
	c.Judge(time.Now())
	return c, nil
}

func (mon *monitor) addFollowing(r *request, c *health.Cluster) {
	uncopied := mon.gate.Admission.CheckCopied() != nil
	if mon.options.Follow == nil || !(uncopied || mon.backend.View().Following()) {
		return
	}
	s := mon.options.Follow.Status(r.ctx)
	c.Following = &health.Following{Source: s.Source, Copying: s.Copying, Error: s.Error, LagMS: known(s.Lag), SourceRevision: known(s.SourceRevision)}
	if standby, ok := mon.options.Follow.(interface{ CheckTrust() error }); ok {
		if err := standby.CheckTrust(); err != nil {
			c.Following.Untrusted = err.Error()
		}
	}
}

// known returns nil for a zero that means that a number is unknown.
func known(n int64) *int64 {
	if n == 0 {
		return nil
	}
	return &n
}

// getMember returns what only the answering member knows: its settings, and what it has logged.
func (mon *monitor) getMember(*request) (*apiclient.MemberDetails, error) {
	return &apiclient.MemberDetails{
		ID: health.ID(mon.backend.Status().Member), Settings: mon.options.Settings(),
		Log: append([]json.RawMessage{}, mon.options.Log()...),
	}, nil
}
