package diagnose

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/system/host"
)

// diagnosis lists the problems of a cluster. Most come from one member's report on all members; doctor adds only what
// a member cannot observe.
type diagnosis struct {
	Status   *health.Verdict `json:"status"` // nil if no member responds
	Findings []finding       `json:"findings"`

	workload []finding // they name prefixes, so a support bundle omits them
}

// finding is a problem with its remedy.
type finding struct {
	ID       string   `json:"id"` // stable, for scripts
	Level    string   `json:"level"`
	Title    string   `json:"title"`
	Text     string   `json:"text"`
	Commands []string `json:"commands"`

	Attention bool `json:"attention,omitempty"` // see health.Todo
}

func findingOf(t health.Todo) finding {
	return finding{ID: t.ID, Level: t.Level, Title: t.Title, Text: t.Text, Commands: t.Commands, Attention: t.Attention}
}

// attention is the row in levels of a hint that needs attention.
const attention = "attention"

// rank returns the row of a finding in levels.
func (f finding) rank() int {
	if f.Attention {
		return rank(attention)
	}
	return rank(f.Level)
}

// levels lists the severities of findings, most urgent first, with their labels and terminal colors.
var levels = []struct{ name, word, colour string }{
	{health.Bad, "URGENT", "1;31"},
	{health.Warn, "NOW", "1;33"},
	{health.Soon, "SOON", "1;36"},
	{attention, "CHECK", "1;35"},
	{health.Hint, "HINT", "2"},
}

// DoctorCommand returns the command doctor.
func DoctorCommand(a *cli.App) *cobra.Command {
	var dirs *[]string
	cmd := &cobra.Command{
		Use:   "doctor",
		Short: "Diagnose problems of the cluster, and suggest remedies",
		Long: `Check the cluster, its members and their machines, and print the problems, most
urgent first, with commands that fix them. One reachable member is
enough: the members report their disks, clocks, certificates, versions and
settings to each other. Any user may run this command, and learns about the
services, queues and quotas that it may read. Findings about traffic and
history require the role system:monitor.

On a machine with a stopped member, examine its data directory and disk too:
--data-dir, or those in the default location.

The exit code is 1 if there is something to do. Findings marked CHECK, which
concern applications, and hints do not count.`,
		Example: `
{{program}} doctor
{{program}} doctor --endpoints 10.0.0.1:2379,10.0.0.2:2379
{{program}} doctor --data-dir /var/lib/kvorum/m1    # a member that does not start
{{program}} doctor -w json | jq -r '.findings[].title'
{{program}} doctor >/dev/null || send-alert`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := a.NoTable(); err != nil {
				return err
			}
			cfg, err := a.ConfigWithoutQuorum(cmd)
			if err != nil {
				return err
			}
			d, err := diagnose(a, cmd, cfg, *dirs)
			if err != nil {
				return err
			}
			d.Findings = append(d.Findings, d.workload...)
			d.sort()
			if err := a.Print(cmd, printer.Output{JSON: d, Simple: func(p *printer.Printer) { d.write(p, styleOf(cmd.OutOrStdout())) }}); err != nil {
				return err
			}
			if d.toDo() {
				return &exit.Failure{Code: exit.Error} // the output contains the reason
			}
			return nil
		},
	}
	dirs = dataDirsFlag(cmd)
	return cmd
}

const dataDirFlag = "data-dir"

func dataDirsFlag(cmd *cobra.Command) *[]string {
	return cmd.Flags().StringSlice(dataDirFlag, nil, "data directories to examine on this machine")
}

// diagnosisStartupWait is how long to wait for a server that refuses connections. It is short, because the command has
// to report members that are down.
const diagnosisStartupWait = time.Second

// diagnose returns an error only if the user has to change the command.
func diagnose(a *cli.App, cmd *cobra.Command, cfg clientv3.Config, dirs []string) (diagnosis, error) {
	d := diagnosis{Findings: []finding{}}
	var report health.Cluster
	err := a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
		var others sync.WaitGroup
		defer others.Wait()
		others.Go(func() { d.workload = workloadFindings(ctx, s) })
		var clusters health.Verdict
		var several bool
		others.Go(func() { clusters, several = severalClusters(ctx, a, cfg) })
		r, discrepancies, err := askAndContact(ctx, a, cfg)
		if failover.IsDialError(err) {
			return a.ExplainNoResponse(ctx, cfg, &exit.Failure{Code: exit.BadConnection, Err: err})
		}
		if err != nil {
			return err
		}
		report, d.Status = r.Cluster, &r.Status
		for _, one := range report.Todo {
			if !one.Since.IsZero() {
				one.Title += " " + inWords(max(time.Second, report.Time.Sub(one.Since.Time)))
			}
			d.Findings = append(d.Findings, findingOf(one))
		}
		d.Findings = append(d.Findings, clockFindings(report.Time.Time, r.asked, r.answered)...)
		d.addDiscrepancies(&report, discrepancies)
		if report.Status.Healthy() && len(discrepancies) == 0 {
			if v, split := splitSeenFromHere(ctx, a, cfg, clientURLs(&report)); split {
				d.Status = &v
				d.Findings = append(d.Findings, splitFinding)
			}
		}
		others.Wait()
		if several {
			d.Status = &clusters
			d.Findings = slices.Insert(d.Findings, 0, severalClustersFinding)
		}
		return nil
	}, cli.To(cfg), cli.NoDeadline, cli.StartupWait(diagnosisStartupWait))
	var f *exit.Failure
	if errors.As(err, &f) && (f.Code == exit.BadConnection || cli.NoResponse(f.Err)) {
		text := strings.ReplaceAll(f.Hint, cli.Program, a.Called)
		if cfg.Username != "" {
			text += "\n" + silence(cmd.Context(), a, cfg)
		}
		d.Findings = append(d.Findings, finding{ID: "no-response", Level: health.Bad, Title: "No member responds at " + strings.Join(cfg.Endpoints, ", "), Text: text, Commands: []string{}})
	} else if err != nil {
		return d, err
	}
	asked := cmd.Flags().Changed(dataDirFlag)
	if !asked {
		dirs = a.Hooks.DataDirs
	}
	for _, dir := range dirs {
		d.Findings = append(d.Findings, examine(dir, asked, &report)...)
		referToDataDir(d.Findings, dir, &report)
	}
	d.sort()
	return d, nil
}

func (d diagnosis) sort() {
	slices.SortStableFunc(d.Findings, func(a, b finding) int { return cmp.Compare(a.rank(), b.rank()) })
}

// silence returns advice for a failed login, with the number of unresponsive members if a member reports it.
func silence(ctx context.Context, a *cli.App, cfg clientv3.Config) string {
	cfg.Token, cfg.Username = "", ""
	var session apiclient.Session
	err := getFrom(ctx, a, cfg, "session", &session)
	if err != nil || session.Silent == 0 {
		return "If other members are running, add their client URLs to --endpoints.\n" +
			"If members are down, start them: without a quorum, users cannot log in."
	}
	return fmt.Sprintf("%d of %d members do not respond to it either.\nWithout a quorum, users cannot log in.\n"+
		"If they are running, this member is cut off: add their client URLs to --endpoints, and see its log.\n"+
		"If they are down, start them.\n"+
		"If they are permanently lost, see kvorum recover --help.", session.Silent, session.Members)
}

// clockFindings compares the clock of this machine with that of the cluster, as far as the duration
// of the request allows.
func clockFindings(cluster, asked, answered time.Time) []finding {
	var ahead time.Duration
	switch {
	case asked.After(cluster):
		ahead = asked.Sub(cluster)
	case answered.Before(cluster):
		ahead = answered.Sub(cluster)
	}
	if ahead.Abs() < time.Second {
		return nil
	}
	direction := "ahead of"
	if ahead < 0 {
		direction = "behind"
	}
	return []finding{{
		ID: "client-clock-skew", Level: health.Soon, Title: fmt.Sprintf("The clock of this machine is %v %s that of the cluster", ahead.Abs().Round(time.Second/10), direction),
		Text: "Certificates and tokens can seem invalid here. Synchronize the clock.", Commands: []string{"timedatectl set-ntp true"},
	}}
}

// examine returns the problems of a local data directory, unless its member is running and reports them itself. asked
// means that the user named the directory. c is zero if no member responds.
func examine(dir string, asked bool, c *health.Cluster) []finding {
	running, err := host.IsRunning(dir)
	switch {
	case running || (err != nil && !asked):
		return nil
	case errors.Is(err, fs.ErrNotExist):
		return []finding{{ID: "data-dir-missing", Level: health.Warn, Title: "No member has used " + dir, Text: "The log of a member that starts names its data directory. Check --data-dir.", Commands: []string{}}}
	case err != nil:
		return []finding{{ID: "data-dir-unreadable", Level: health.Warn, Title: "Cannot examine " + dir, Text: err.Error() + ". Run this command as the user of the server.", Commands: []string{}}}
	}
	d := health.Directory{Path: dir, Asked: asked, Machine: host.Look(dir), Stopped: host.StopReason(dir)}
	if took, err := host.SyncTime(dir); err == nil {
		d.Machine.SyncMS = took.Seconds() * 1000
	}
	owner, member := host.Owner(dir)
	d.Cluster, d.Member = health.ID(owner), health.ID(member)
	var all []finding
	for _, t := range c.AboutDirectory(d) {
		all = append(all, findingOf(t))
	}
	return all
}

func rank(level string) int {
	return slices.IndexFunc(levels, func(l struct{ name, word, colour string }) bool { return l.name == level })
}

func (d diagnosis) toDo() bool {
	return slices.ContainsFunc(d.Findings, func(f finding) bool { return f.Level != health.Hint })
}

func (d diagnosis) write(p *printer.Printer, s style) {
	if d.Status != nil {
		colour := "1;32"
		if i := rank(d.Status.Level); i >= 0 {
			colour = levels[i].colour
		}
		s.paint(p, colour, d.Status.Title, "\n")
		if d.Status.Text != "" {
			p.Linef("%s", s.wrap(d.Status.Text, ""))
		}
	}
	const indent = "        " // wider than the longest label in levels
	for i, f := range d.Findings {
		if i > 0 || d.Status != nil {
			p.Linef("")
		}
		l := levels[max(0, f.rank())]
		title := strings.TrimPrefix(s.wrap(f.Title, indent), indent)
		s.paint(p, l.colour, l.word, indent[len(l.word):])
		s.paint(p, "1", title, "\n")
		p.Linef("%s", s.wrap(f.Text, indent))
		for _, command := range f.Commands {
			p.WriteString(indent + "  ")
			s.paint(p, "36", command, "\n")
		}
	}
	if d.Status != nil && len(d.Findings) == 0 {
		p.Linef("There is nothing to do.")
	}
}

// style is how text is shown to people.
type style struct {
	width  int
	colour bool
}

// styleOf returns the style for an output: lines of 80 characters, and colours on a terminal that has
// them.
func styleOf(out io.Writer) style {
	return style{width: 80, colour: printer.IsTerminal(out) && os.Getenv("NO_COLOR") == "" && os.Getenv("TERM") != "dumb"}
}

// paint writes a text in a colour, if the style has colours, and then a separator.
func (s style) paint(p *printer.Printer, code, text, separator string) {
	if s.colour {
		p.Paint(code, text)
	} else {
		p.WriteString(text)
	}
	p.WriteString(separator)
}

// wrap breaks the lines of a text at spaces.
func (s style) wrap(text, indent string) string {
	var b strings.Builder
	for line := range strings.Lines(text) {
		column := 0
		for word := range strings.FieldsSeq(line) {
			length := len([]rune(word))
			switch {
			case b.Len() == 0 || column == 0:
				if b.Len() > 0 {
					b.WriteByte('\n')
				}
				b.WriteString(indent)
				column = len(indent)
			case column+1+length > s.width:
				b.WriteString("\n" + indent)
				column = len(indent)
			default:
				b.WriteByte(' ')
				column++
			}
			b.WriteString(word)
			column += length
		}
	}
	return b.String()
}

// inWords returns a duration as people say it, such as "4 minutes".
func inWords(d time.Duration) string {
	now := time.Now()
	return strings.TrimSpace(humanize.RelTime(now.Add(-d), now, "", ""))
}
