package diagnose

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/dustin/go-humanize"

	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/monitoring/health"
)

func (s clusterStatus) output() printer.Output {
	return printer.Output{
		JSON:   s,
		Simple: s.simple,
		Table:  s.table,
	}
}

func (s clusterStatus) table() (header []string, rows [][]string) {
	for _, m := range s.Members {
		rows = append(rows, []string{
			m.ID, m.Name, m.Endpoint, m.Role, m.Version,
			humanize.IBytes(uint64(m.DBSize)), humanize.IBytes(uint64(m.DBSizeInUse)),
			strconv.FormatUint(m.RaftApplied, 10), strings.Join(m.Errors, ", "),
		})
	}
	return []string{"id", "name", "endpoint", "role", "version", "db size", "in use", "applied", "errors"}, rows
}

func (s clusterStatus) simple(p *printer.Printer) {
	verdict := cmp.Or(s.Status.Short, "healthy")
	if !s.Healthy {
		verdict = "NOT healthy: " + s.Status.Title + ` Run "kvorum doctor" for advice.`
	}
	p.Linef("cluster   %s, %s", s.ClusterID, verdict)
	p.Linef("leader    %s", s.leaderName())
	p.Linef("revision  %d", s.Revision)
	if len(s.Alarms) > 0 {
		p.Linef("alarms    %s", strings.Join(s.Alarms, ", "))
	} else {
		p.Linef("alarms    none")
	}
	if s.Following != nil {
		p.Linef("follows   %s", s.Following)
	}
	for _, plan := range s.Autopilot {
		p.Linef("autopilot %s", plan)
	}
	for _, m := range s.Members {
		if m.Rollouts > 0 {
			p.Linef("rollout   %s %s, which its restart would interrupt", cmp.Or(m.Name, m.ID), health.RunsRollouts(m.Rollouts))
		}
	}
	if running := s.versions(); running != "" {
		p.Linef("kvorum    %s", running)
	}
	p.Linef("members   %d", len(s.Members))
	for _, m := range s.Members {
		m.line(p)
	}
}

// versions returns the version of kvorum that the members run, or each with its members during an upgrade.
func (s clusterStatus) versions() string {
	members := map[string][]string{}
	for _, m := range s.Members {
		if m.Kvorum != "" {
			members[m.Kvorum] = append(members[m.Kvorum], cmp.Or(m.Name, m.ID))
		}
	}
	var all []string
	for _, version := range slices.Sorted(maps.Keys(members)) {
		if len(members) == 1 {
			return version
		}
		slices.Sort(members[version])
		all = append(all, version+" on "+strings.Join(members[version], ", "))
	}
	return strings.Join(all, "; ")
}

func (s clusterStatus) leaderName() string {
	if s.Leader == "" {
		return "none"
	}
	name := s.Leader
	for _, m := range s.Members {
		if m.ID == s.Leader {
			name = printer.Escape(m.Name) + " (" + m.ID + ")"
		}
	}
	return fmt.Sprintf("%s, term %d", name, s.RaftTerm)
}

func (m memberStatus) line(w io.Writer) {
	name := printer.Escape(m.Name)
	if name == "" {
		name = m.ID
		if m.Role == "unreachable" { // until there is a quorum, a member cannot publish its name
			name += " (not started)"
		}
	}
	fmt.Fprintf(w, "  %-12s %-11s %s", name, m.Role, printer.Escape(m.Endpoint))
	if m.Role != "unreachable" && m.Role != "witness" {
		fmt.Fprintf(w, "  %s, %s of %s in use", m.Version, humanize.IBytes(uint64(m.DBSizeInUse)), humanize.IBytes(uint64(m.DBSize)))
		if m.DBSizeQuota > 0 {
			fmt.Fprintf(w, ", quota %s", humanize.IBytes(uint64(m.DBSizeQuota)))
		}
	}
	for _, e := range m.Errors {
		fmt.Fprintf(w, "\n    %s", e)
	}
	fmt.Fprintln(w)
}
