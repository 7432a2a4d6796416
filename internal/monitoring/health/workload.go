package health

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/dustin/go-humanize"
)

// Workload is what one user may know about the applications of a cluster. Its findings name users, prefixes, services
// and queues, so they are not part of Cluster, which every user may read.
type Workload struct {
	Usage   Usage    // has rows only for a user with the role system:monitor
	History *History // nil if it is compacted automatically, or unknown
	Setback *Setback // nil unless the leader's clock went back recently

	ShortKeyLifetime time.Duration // how long idempotency keys are remembered; 0 unless writes displace them early

	PrefixQuotas []PrefixUsage
	UserQuotas   []ClientUsage

	DegradedServices []string // services with both passing and failing instances

	DownServices []string // services without a passing instance
	Rejections   []Rejection
	DeadJobs     []DeadJobs
	LongJobs     []LongJob // at most one for each queue

	AbandonedReleases []string // folders whose newest release has lost its publisher
	SharedNames       []string // machine names that several processes use
	SharedReportRoles []string // roles that expose the sync reports of other teams; only for root
}

// History is the old versions of keys that a store retains.
type History struct {
	Bytes     int64
	Age       time.Duration // age of the oldest revision; 0 if unknown
	Compacted bool          // a compaction has happened at least once
}

// Rejection is a configuration that a host which runs "kvorum sync" could not apply.
type Rejection struct {
	Host, Target, Error string
	Broken              bool // the configuration is installed nevertheless
}

// DeadJobs is the number of jobs of a queue that have used all their attempts.
type DeadJobs struct {
	Queue string
	Count int
}

// LongJob is a job that runs far longer than the finished jobs of its queue.
type LongJob struct {
	Queue, Worker string
	ID            int64
	Running       time.Duration

	Finished int           // the number of jobs with which it was compared
	Longest  time.Duration // among those
}

// Findings returns what to do about a workload.
//
// Scripts rely on the exit code of doctor, which counts every level except Hint. Therefore only the findings of Usage
// may have another level, and the others are hints that need attention.
func (w Workload) Findings() []Todo {
	all := slices.Concat(aboutServices(w.DownServices), aboutRejections(w.Rejections), aboutSharedReports(w.SharedReportRoles),
		aboutAbandonedReleases(w.AbandonedReleases), aboutDeadJobs(w.DeadJobs), aboutLongJobs(w.LongJobs), w.aboutQuotas(),
		w.aboutHistory(), aboutSharedNames(w.SharedNames), w.aboutKeyLifetime(), w.Setback.findings(), w.Usage.findings())
	all = append(all, aboutFailingInstances(w.DegradedServices)...)
	return append([]Todo{}, all...) // an empty list in JSON, not null
}

func aboutServices(down []string) []Todo {
	if len(down) == 0 {
		return nil
	}
	t := Todo{
		ID: "service-down", Level: Hint, Attention: true,
		Title:    fmt.Sprintf("%d services have no passing instance", len(down)),
		Text:     "Clients cannot find a healthy instance of " + firstNames(down) + ".",
		Commands: []string{"kvorum services " + down[0]}, // a name is a DNS label, which needs no quotes
		Page:     "services", PageTitle: "Show the services",
	}
	if len(down) == 1 {
		t.Title, t.Page, t.PageTitle = "The service "+down[0]+" has no passing instance", "services/"+down[0], "Show why"
	}
	return []Todo{t}
}

func aboutFailingInstances(degraded []string) []Todo {
	if len(degraded) == 0 {
		return nil
	}
	t := Todo{
		ID: "instance-failing", Level: Hint, Attention: true,
		Title:    fmt.Sprintf("%d services have a failing instance", len(degraded)),
		Text:     "The other instances of " + firstNames(degraded) + " receive the traffic.",
		Commands: []string{"kvorum services " + degraded[0]},
		Page:     "services", PageTitle: "Show the services",
	}
	if len(degraded) == 1 {
		t.Title, t.Page, t.PageTitle = "The service "+degraded[0]+" has a failing instance", "services/"+degraded[0], "Show why"
	}
	return []Todo{t}
}

func aboutRejections(all []Rejection) []Todo {
	if len(all) == 0 {
		return nil
	}
	r, hosts := all[0], map[bool][]string{}
	for _, one := range all {
		hosts[one.Broken] = append(hosts[one.Broken], showName(one.Host))
		if one.Broken && !r.Broken { // the example is of the more urgent kind
			r = one
		}
	}
	var results []string
	add := func(result string, names []string) {
		if len(names) > 0 {
			results = append(results, result+firstNames(slices.Compact(slices.Sorted(slices.Values(names)))))
		}
	}
	add("is broken on ", hosts[true])
	add("was rejected on ", hosts[false])
	const errorMax = 200
	return []Todo{{
		ID: "configuration-rejected", Level: Hint, Attention: true,
		Title: "A configuration " + strings.Join(results, ", and "),
		Text: fmt.Sprintf("Correct the keys, or undo their last change. For %s, %s reports: %s",
			showName(r.Target), showName(r.Host), show(r.Error, errorMax)),
		Commands: []string{"kvorum machines"}, Page: "machines", PageTitle: "Show the machines",
	}}
}

func aboutAbandonedReleases(folders []string) []Todo {
	if len(folders) == 0 {
		return nil
	}
	var names []string
	for _, folder := range folders {
		names = append(names, showName(folder))
	}
	return []Todo{{
		ID: "release-interrupted", Level: Hint, Attention: true,
		Title:    "A release of " + firstNames(names) + " was interrupted",
		Text:     "Its publisher stopped before it had finished. This finding ends with the next release.",
		Commands: commandFor("kvorum release list", folders[0], ""), Page: "releases", PageTitle: "Show the releases",
	}}
}

func aboutSharedReports(roles []string) []Todo {
	if len(roles) == 0 {
		return nil
	}
	var names []string
	for _, role := range roles {
		names = append(names, showName(role))
	}
	return []Todo{{
		ID: "shared-reports", Level: Hint,
		Title: "A grant on the service kvorum-sync exposes other teams' reports to " + firstNames(names),
		Text: "That grant covers the machines of all folders. Grant each role --reports with its own folders, " +
			"upgrade the machines that run sync or apply, and then revoke the grant on the service.",
		Commands: commandFor("kvorum role get", roles[0], ""),
	}}
}

func aboutDeadJobs(queues []DeadJobs) []Todo {
	if len(queues) == 0 {
		return nil
	}
	var names []string
	total := 0
	for _, q := range queues {
		names, total = append(names, q.Queue), total+q.Count
	}
	where := "the queue "
	if len(names) > 1 {
		where = "the queues "
	}
	return []Todo{{
		ID: "dead-jobs", Level: Hint, Attention: true,
		Title:    counted(int64(total), "dead job") + " in " + where + firstNames(names),
		Text:     "A dead job has failed all its attempts, and is no longer delivered. Fix the cause, then retry it.",
		Commands: []string{"kvorum queues dead " + names[0], "kvorum queues retry " + names[0]}, // a name needs no quotes
		Page:     "queues", PageTitle: "Show the queues",
	}}
}

func aboutLongJobs(jobs []LongJob) []Todo {
	if len(jobs) == 0 {
		return nil
	}
	var names []string
	for _, j := range jobs {
		names = append(names, j.Queue)
	}
	j := jobs[0]
	t := Todo{
		ID: "job-runs-long", Level: Hint, Attention: true,
		Title: "Jobs in the queues " + firstNames(names) + " run far longer than usual",
		Text: fmt.Sprintf("Job %d of %s has been running for %v, whereas %d recent jobs took at most %v. Its worker is %s. "+
			"If it hangs, restart that worker, so that the job is delivered again, and give the worker a timeout.",
			j.ID, j.Queue, j.Running.Round(time.Second), j.Finished, j.Longest.Round(time.Second), show(cmp.Or(j.Worker, "unknown"), 100)),
		Commands: []string{"kvorum queues claims " + j.Queue}, // a name needs no quotes
		Page:     "queues", PageTitle: "Show the queues",
	}
	if len(jobs) == 1 {
		t.Title = fmt.Sprintf("Job %d in the queue %s runs far longer than usual", j.ID, j.Queue)
	}
	return []Todo{t}
}

// aboutQuotas returns the findings for quotas that are almost used, except those that Usage has already reported.
func (w Workload) aboutQuotas() (all []Todo) {
	reported := map[string]bool{}
	for _, p := range w.Usage.Prefixes {
		_, reported[p.Prefix] = w.Usage.aboutQuota(p)
	}
	for _, p := range w.PrefixQuotas {
		if t, found := w.Usage.aboutQuota(p); found && !reported[p.Prefix] {
			t.Level, t.Attention = Hint, true
			all = append(all, t)
		}
	}
	for _, c := range w.UserQuotas {
		if !reaches(c.Leases, c.LeasesMax, teamQuotaSoon) {
			continue
		}
		raise := fmt.Sprint(" --leases ", 2*max(c.Leases, c.LeasesMax))
		all = append(all, Todo{
			ID: "user-quota-almost-used", Level: Hint, Attention: true,
			Title: fmt.Sprintf("The user %s holds %d of %d permitted leases", showName(c.User), c.Leases, c.LeasesMax),
			Text: "At the quota, the user cannot take locks or register instances. " +
				"Revoke leases that are not needed, or raise the quota.",
			Commands: append([]string{"kvorum quota list"}, commandFor("kvorum quota set --for-user", c.User, raise)...),
			Page:     "usage", PageTitle: "Show the quotas",
		})
	}
	return all
}

func (w Workload) aboutKeyLifetime() []Todo {
	if w.ShortKeyLifetime == 0 {
		return nil
	}
	text := "All users share the records of these keys, and so many writes have one that the oldest records are dropped " +
		"early. A write that is repeated after that time is executed again."
	if len(w.Usage.Clients) > 0 {
		busiest := slices.MaxFunc(w.Usage.Clients, func(a, b ClientUsage) int { return cmp.Compare(a.Calls, b.Calls) })
		text += fmt.Sprintf(" The %s makes the most calls, %.0f a second.", busiest.describe(), busiest.Calls)
	}
	return []Todo{{
		ID: "idempotency-keys-short-lived", Level: Hint,
		Title:    fmt.Sprintf("Idempotency keys are remembered for only %v", w.ShortKeyLifetime.Round(time.Second)),
		Text:     text + " Repeat writes sooner, or combine that client's writes into transactions.",
		Commands: []string{"kvorum top --by user"}, Page: "usage", PageTitle: "Show the usage",
	}}
}

// Limits from which a history that is not compacted automatically is a finding.
const (
	historyShare   = 0.05                 // fraction of the quota; a smaller history says little about its growth
	historyHorizon = 365 * 24 * time.Hour // the history must be projected to fill the quota within this time

	// clientCompactionAge is the age up to which a history is taken to be compacted by a client, such as Kubernetes.
	clientCompactionAge = 7 * 24 * time.Hour
)

// aboutHistory extrapolates the mean growth of the history. Unlike the growth of the store, that needs no observation
// by this process, and excludes the current keys, which no compaction removes.
func (w Workload) aboutHistory() []Todo {
	h, free := w.History, w.Usage.BytesMax-w.Usage.Bytes
	if h == nil || h.Age <= 0 || !reaches(h.Bytes, w.Usage.BytesMax, historyShare) {
		return nil
	}
	if h.Compacted && h.Age < clientCompactionAge {
		return nil
	}
	left := float64(h.Age) * float64(max(0, free)) / float64(h.Bytes)
	if left > float64(historyHorizon) {
		return nil
	}
	return []Todo{{
		ID: "history-fills-quota", Level: Hint, Attention: true,
		Title: "The history will fill the storage quota " + within(time.Duration(left)),
		Text: fmt.Sprintf("Old versions of keys use %s of %s, and automatic compaction is off. At the quota, writes are "+
			"rejected. Restart the members one at a time with --auto-compaction-when-full and the autopilot, "+
			"which compact old history when its space is needed.",
			showBytes(h.Bytes), showBytes(w.Usage.BytesMax)),
		Commands: []string{"kvorum top --by prefix --sort history"}, Page: "usage", PageTitle: "Show the usage",
	}}
}

func within(d time.Duration) string {
	const day = 24 * time.Hour
	if d < day {
		return "within a day"
	}
	return "in about " + counted(int64(d.Round(day)/day), "day")
}

// firstNames returns "a, b and c", or "a, b, c and 2 more".
func firstNames(names []string) string {
	const shown = 3
	if len(names) > shown {
		names = append(names[:shown:shown], fmt.Sprint(len(names)-shown, " more"))
	}
	return and(names)
}

// counted returns "1 key" or "2 keys".
func counted(n int64, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return fmt.Sprint(n, " ", noun)
}

func showBytes[N int64 | float64](n N) string { return humanize.IBytes(uint64(n)) }

func showName(name string) string { return show(name, 40) }

// show returns the beginning of a user's text. It is quoted if it could alter what a terminal shows.
func show(text string, runesMax int) string {
	if !utf8.ValidString(text) || strings.ContainsFunc(text, func(r rune) bool { return !strconv.IsPrint(r) }) {
		text = strconv.Quote(text)
	}
	if runes := []rune(text); len(runes) > runesMax {
		return string(runes[:runesMax]) + "…"
	}
	return text
}
