// Package machines records which revision of their configuration the machines that run "kvorum sync" have applied.
//
// A report is an instance of the service named Service, without an address. It therefore has the keys and leases of
// any other instance, and remains listed for five minutes after its heartbeats stop. It may have two copies:
//
//   - The private copy is below Root and the name of its folder, so that it can be granted with that folder. It is
//     written only while authentication is enabled.
//   - The shared copy is among the other services, where one grant covers the reports of all folders.
//
// Writers and readers use the copies that their permissions allow.
//
// Of several processes with the same machine name and target, one owns the report. The others are its twins. They keep a
// mark alive beside it, which is an instance without a report.
//
//	MA1: a report is not rewritten while its keys are unchanged; readers compare it with the store.
//	MA2: with authentication, the shared copy does not contain the text of an error, which may quote values.
//	MA3: a reader that sees the private copy ignores the shared one, which other teams may be able to change.
//	MA4: with authentication, only private copies steer a rollout.
package machines

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/services"
)

// Service is the name of the service whose instances are the reports.
const Service = "kvorum-sync"

// Interval is the time between the heartbeats of a report.
const Interval = services.DefaultTTL / 3

// Report is the state of one directory or file on one machine.
type Report struct {
	Machine  string   `json:"machine"`
	Target   string   `json:"target"`   // the path of the directory or file
	Prefixes []string `json:"prefixes"` // prefixes of the keys that the target follows; they do not overlap

	Release int64    `json:"release,omitempty" doc:"The release or candidate that is installed, even if it has failed."`
	Staged  bool     `json:"staged,omitempty" doc:"The machine takes part in staged rollouts."`
	Tags    []string `json:"tags,omitempty"`
	Trial   Trial    `json:"-"`
	Trying  bool     `json:"-"` // it is applying a candidate, and has no result yet

	// ReadsLists says that the process can look its name up in the lists of a large stage.
	ReadsLists bool `json:"-"`

	// Unidentified marks a poller that does not name its process. Its restarts cannot be told from crashes.
	Unidentified bool `json:"-"`

	// Shared is not stored in the report: readers derive it from the mark of a twin.
	Shared bool `json:"shared,omitempty" doc:"Several processes use this name and target, and only one of them reports."`

	Revision int64  `json:"revision" doc:"The last revision that was written and reloaded; 0: none since the start."`
	Seen     int64  `json:"seen" doc:"The last revision that was attempted."`
	Keys     int64  `json:"keys"` // the number of keys at Seen
	Error    string `json:"error,omitempty"`
	Broken   bool   `json:"broken,omitempty" doc:"The error occurred after files were replaced."`

	protected bool // its writer follows MA2, and does not count private copies among its keys
}

// The tags of an instance.
const (
	brokenTag    = "broken"
	protectedTag = "protected"
)

// twinSuffix turns the ID of a report into that of its twins' mark.
const twinSuffix = "-twin"

// IsReport reports whether a key belongs to a report. A machine that reports must ignore these keys, or else each
// report would cause another one.
func IsReport(key string) bool {
	return sharedScope.contains(key) || strings.HasPrefix(key, Root)
}

// ID returns the ID of the report's instance, which stays the same across restarts.
func (r Report) ID() string {
	name := strings.Map(func(c rune) rune {
		if ('a' <= c && c <= 'z') || ('0' <= c && c <= '9') {
			return c
		}
		return '-'
	}, strings.ToLower(r.Machine))
	sum := sha256.Sum256([]byte(r.Machine + "\x00" + r.Target))
	return strings.TrimLeft(fmt.Sprintf("%.40s-%x", name, sum[:6]), "-")
}

// Record sets the result of an attempt to apply a revision, at which the prefixes had a number of keys.
func (r *Report) Record(revision, keys int64, err error, broken bool) {
	switch {
	case err == nil:
		r.Revision, r.Error = revision, ""
	case r.Error == "" || r.Seen != revision: // the output of a retry may differ only in its time
		r.Error = err.Error()
	}
	r.Seen, r.Keys, r.Broken = revision, keys, broken
}

func prefixField(i int) string { return "prefix-" + strconv.Itoa(i) }

func (r Report) registration() *services.Registration {
	meta := map[string]string{
		"machine": services.Line(r.Machine), "target": services.Line(r.Target),
		"revision": fmt.Sprint(r.Revision), "seen": fmt.Sprint(r.Seen), "keys": fmt.Sprint(r.Keys),
	}
	for i, prefix := range r.Prefixes {
		meta[prefixField(i)] = strconv.Quote(prefix)
	}
	tags := r.rolloutTags()
	if r.Broken {
		tags = append(tags, brokenTag)
	}
	if r.protected {
		tags = append(tags, protectedTag)
	}
	return &services.Registration{
		Service: Service, ID: r.ID(), Weight: services.DefaultWeight, TTL: services.DefaultTTL,
		Meta: meta, Failing: services.Line(r.Error), Note: services.Line(r.Trial.Error), Tags: tags,
	}
}

// reportOf returns the report that an instance contains, if any.
func reportOf(in services.Instance) (Report, bool) {
	number := func(field string) int64 {
		n, _ := strconv.ParseInt(in.Meta[field], 10, 64) // 0 is never current
		return n
	}
	r := Report{
		Machine: in.Meta["machine"], Target: in.Meta["target"],
		Revision: number("revision"), Seen: number("seen"), Keys: number("keys"),
		Broken: slices.Contains(in.Tags, brokenTag), protected: slices.Contains(in.Tags, protectedTag),
	}
	r.readRolloutTags(in.Tags, in.Note)
	if in.Status == services.Failing {
		r.Error = in.Reason
	}
	for {
		prefix, err := strconv.Unquote(in.Meta[prefixField(len(r.Prefixes))])
		if err != nil {
			return r, r.Machine != "" && len(r.Prefixes) > 0
		}
		r.Prefixes = append(r.Prefixes, prefix)
	}
}

// Reads reports whether the target follows any of some sorted keys. For confd, /app includes /app/port but not /apple.
func (r Report) Reads(keys []string) bool {
	return slices.ContainsFunc(r.Prefixes, func(prefix string) bool {
		_, isKey := slices.BinarySearch(keys, prefix)
		first, _ := slices.BinarySearch(keys, AsFolder(prefix))
		return isKey || (first < len(keys) && strings.HasPrefix(keys[first], AsFolder(prefix)))
	})
}

// Redacted returns the report without the text of its error, and without its part in rollouts.
func (r Report) Redacted() Report {
	r.Staged, r.Trial, r.Trying = false, Trial{}, false
	if r.Error != "" {
		r.Error = "the update failed; the cause is in the machine's log, and is shown here if both its user and you " +
			"may read the keys and have a grant on " + r.Subject().Arguments("")
	}
	return r
}

// tagsMax limits the tags of a machine.
const tagsMax = 32

// Check returns an error if the report cannot be stored.
func (r Report) Check() error {
	if services.Line(r.Machine) == "" {
		return kvstore.Invalid("machine", "must not be empty")
	}
	if len(r.Tags) > tagsMax {
		return kvstore.Invalid("tag", "is given more than %d times", tagsMax)
	}
	for _, tag := range r.Tags {
		if err := services.CheckName("tag", tag); err != nil {
			return err
		}
	}
	if r.registration().Check() != nil {
		return kvstore.Invalid("report", "of %s has too many prefixes, or one that is too long", r.Target)
	}
	return nil
}
