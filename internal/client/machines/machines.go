// Package machines records which revision of their configuration the machines that run "kvorum sync" have applied.
//
// A report is an instance of the service named Service, without an address. It therefore has the keys, leases and
// permissions of any other instance, and remains listed for five minutes after its heartbeats stop.
//
//	M1: a report is not rewritten while its keys are unchanged; readers compare it with the store.
package machines

import (
	"context"
	"crypto/sha256"
	"fmt"
	"strconv"
	"strings"

	"github.com/kvorum/kvorum/internal/client/coord"
	"github.com/kvorum/kvorum/internal/client/services"
)

// Service is the name of the service whose instances are the reports.
const Service = "kvorum-sync"

// Interval is the time between the heartbeats of a report.
const Interval = services.DefaultTTL / 3

// Report is the state of one directory or file on one machine.
type Report struct {
	Machine  string   `json:"machine"`
	Target   string   `json:"target"`   // the path of the directory or file
	Prefixes []string `json:"prefixes"` // of the keys that it follows; they do not overlap

	Revision int64  `json:"revision" doc:"The last revision that was written and reloaded; 0: none since the start."`
	Seen     int64  `json:"seen" doc:"The last revision that was attempted."`
	Keys     int64  `json:"keys"` // the number of keys at Seen
	Error    string `json:"error,omitempty"`

	Claim *services.Claim `json:"-"` // of the process that sends it
}

// IsReport reports whether a key belongs to a report. A machine that reports must ignore these keys, or else each
// report would cause another one.
func IsReport(key string) bool {
	from, end := services.Range(Service)
	return from <= key && key < end
}

// ID returns the ID of the report's instance, which stays the same across restarts.
func (r Report) ID() string {
	name := strings.Map(func(c rune) rune {
		if 'a' <= c && c <= 'z' || '0' <= c && c <= '9' {
			return c
		}
		return '-'
	}, strings.ToLower(r.Machine))
	sum := sha256.Sum256([]byte(r.Machine + "\x00" + r.Target))
	return strings.TrimLeft(fmt.Sprintf("%.40s-%x", name, sum[:6]), "-")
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
	return &services.Registration{
		Service: Service, ID: r.ID(), Weight: services.DefaultWeight, TTL: services.DefaultTTL,
		Meta: meta, Failing: services.Line(r.Error), Claim: r.Claim,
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
	}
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

// Rejections returns the reports of failures among the instances of Service.
func Rejections(s *services.Service) (all []Report) {
	for _, in := range s.Instances {
		if r, ok := reportOf(in); ok && in.Status == services.Failing {
			all = append(all, r)
		}
	}
	return all
}

// Check returns an error if the report cannot be stored.
func (r Report) Check() error {
	if services.Line(r.Machine) == "" {
		return coord.Invalid("machine", "must not be empty")
	}
	if r.registration().Check() != nil {
		return coord.Invalid("report", "of %s has too many prefixes, or one that is too long", r.Target)
	}
	return nil
}

// Send stores or renews the report. The caller repeats it every Interval.
func (r Report) Send(ctx context.Context, store coord.Store) error {
	_, err := services.Heartbeat(ctx, store, r.registration())
	return err
}

// Withdraw deletes the report.
func (r Report) Withdraw(ctx context.Context, store coord.Store) error {
	_, err := services.Deregister(ctx, store, r.registration())
	return err
}
