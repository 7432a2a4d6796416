package httpapi

import (
	"cmp"
	"errors"
	"fmt"
	"iter"
	"math"
	"math/rand/v2"
	"regexp"
	"slices"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/feature/release/fileformat"
	"github.com/kvorum/kvorum/internal/feature/release/folder"
	"github.com/kvorum/kvorum/internal/feature/release/plan"
	"github.com/kvorum/kvorum/internal/feature/release/publisher"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

const (
	reviewMax    = 500 // maximum number of changes that a response describes
	commandBytes = 256 // reserved in a request for the user's identity
)

// planner plans one request.
type planner struct {
	*source
	apiclient.PlanRequest
	response apiclient.Plan
	limits   plan.Limits
	bytesMax int // maximum encoded size of one transaction

	forRelease bool // it returns changes instead of steps
	changes    []plan.Change

	coverage    *publisher.Coverage // nil before the first change
	hasUnstaged bool                // no stages cover one of the changed keys
}

// plan returns the transactions of an operation on keys, without executing them.
func (b browser) plan(r *request) (*apiclient.Plan, error) {
	var asked apiclient.PlanRequest
	if err := r.Decode(&asked); err != nil {
		return nil, err
	}
	p, err := b.runPlanner(r, 0, planner{PlanRequest: asked})
	if err != nil {
		return nil, err
	}
	return &p.response, nil
}

// runPlanner plans the request of a new planner for the keys at a revision, or for the newest if that is 0.
func (b browser) runPlanner(r *request, revision int64, asked planner) (*planner, error) {
	operation, known := map[string]func(*planner) error{
		"apply": (*planner).apply, "put": (*planner).put, "copy": (*planner).copy, "move": (*planner).copy,
		"delete": (*planner).delete, "restore": (*planner).restore,
	}[asked.Operation]
	if !known {
		return nil, invalid("operation must be apply, put, copy, move, delete or restore")
	}
	if asked.Prefix == nil && asked.Keys == nil { // a missing field must not mean every key
		return nil, invalid(`prefix or keys is required; "prefix": "" selects every key`)
	}
	return readSource(b.member, r, revision, func(s *source) (*planner, error) {
		p := &planner{source: s, PlanRequest: asked.PlanRequest, forRelease: asked.forRelease, bytesMax: int(b.gate.Requests().MaxRequestBytes) - commandBytes}
		p.limits = plan.Limits{Changes: state.TxnKeysMax / 4, Bytes: p.bytesMax}
		if ops := b.gate.Requests().MaxTxnOps; ops > 0 {
			p.limits.Changes = min(p.limits.Changes, ops)
		}
		p.response = apiclient.Plan{
			Revision: int64(s.keys.Revision), Warnings: []string{}, Changes: []apiclient.PlannedChange{},
			Leases: []apiclient.PlannedLease{}, Steps: []apiclient.PlannedStep{},
		}
		err := operation(p)
		if errors.As(err, new(plan.InvalidError)) {
			err = invalid("%v", err)
		}
		return p, err
	})
}

func (p *planner) apply() error {
	if len(p.Content) > documentBytesMax {
		return errDocumentTooLarge
	}
	prefix := string(p.Prefix)
	if p.Keys != nil || (prefix == "" && p.Prune) {
		return invalid("apply takes a prefix, which must not be empty with prune")
	}
	format, known := fileformat.OfInput(p.Name)
	if p.Format != "" {
		format = fileformat.Format(p.Format)
	} else if !known {
		format = guessFormat(p.Content)
	}
	doc, err := folder.Parse(p.Content, format, folder.Options{
		Encoding: p.Encoding, Document: p.Document, Nested: p.Nested,
	})
	if err == nil {
		var strip *string
		if p.Strip != nil {
			strip = new(string)
			*strip = string(p.Strip)
		}
		err = doc.Place(prefix, strip)
	}
	if outside, ok := errors.AsType[*folder.OutsideError](err); ok {
		return invalid("%v: remove the prefix %q to write them there", err, outside.Common)
	} else if err != nil {
		return invalid("%v", err)
	}
	// Other keys are only counted, so their values need not be loaded.
	needed := func(key string) bool {
		_, wanted := doc.Keys[key[len(prefix):]]
		return wanted || p.Prune || doc.Replaces(key[len(prefix):])
	}
	return p.applyTo(doc, plan.Folder{Prefix: prefix, Keys: p.walk(p.keys, prefix, "", needed)})
}

// envStart matches a text whose first line, apart from comments, is an assignment that YAML cannot read as a mapping.
var envStart = regexp.MustCompile(`^(?:\s*#.*\n)*\s*(?:export )?\w+=(?:[^:\n]|:\S)*(?:\n|$)`)

// guessFormat returns the format of pasted text.
func guessFormat(text []byte) fileformat.Format {
	if envStart.Match(text) {
		return fileformat.Env
	}
	return folder.GuessFormat(text)
}

// put is apply for one key, whose value is the content.
func (p *planner) put() error {
	if len(p.Keys) != 1 {
		return invalid("put takes one key")
	}
	doc := folder.Document{Folder: folder.Folder{Keys: map[string]folder.Entry{"": {Value: p.Content}}}}
	return p.applyTo(doc, plan.Folder{Prefix: string(p.Keys[0]), Keys: p.named(p.keys, namesOf(p.Selection))})
}

func (p *planner) applyTo(doc folder.Document, stored plan.Folder) error {
	planned, err := plan.Apply(doc, plan.Target{
		Folder: stored, Revision: int64(p.keys.Revision), Lineage: p.view.Lineage,
		KeysAt: func(revision int64) plan.Keys {
			earlier, err := p.view.Keys(revision)
			if err != nil {
				return func(yield func(plan.Key, error) bool) { yield(plan.Key{}, plan.ErrCompacted) }
			}
			return p.walk(earlier, stored.Prefix, "", func(string) bool { return false })
		},
	}, plan.ApplyOptions{Prune: p.Prune})
	if err != nil {
		return err
	}
	planned.Warnings = append(planned.Warnings, doc.Warnings...)
	p.response.Invalid = len(planned.Malformed) > 0
	for _, m := range planned.Malformed {
		planned.Warnings = append(planned.Warnings, fmt.Sprintf("the value of %q has a syntax error: %v", m.Key, m.Err))
	}
	err = planned.ReplaceLeases(func(id, ttl int64) (int64, error) {
		if _, exists := p.view.Lease(state.LeaseID(id)); !exists {
			id = 1 + rand.Int64N(math.MaxInt64-1)
			p.response.Leases = append(p.response.Leases, apiclient.PlannedLease{ID: id, TTL: ttl})
		}
		return id, nil
	})
	if err != nil {
		return err
	}
	return p.describe(&planned.Plan)
}

func (p *planner) copy() error {
	from, to := string(p.Prefix), string(p.To)
	if p.To == nil {
		return invalid("to is required")
	}
	if err := plan.CheckApart(from, to, p.Keys == nil); err != nil {
		return err
	}
	var originals []plan.Key
	var destinations []string
	for k, err := range p.selected(p.keys, p.Selection) {
		if err != nil {
			return err
		}
		originals, destinations = append(originals, k), append(destinations, to+k.Name[len(from):])
	}
	mode := plan.Duplicate
	if p.Operation == "move" {
		mode = plan.Move
	}
	planned, err := plan.Copy(plan.Folder{Prefix: from, Keys: plan.List(originals)},
		plan.Folder{Prefix: to, Keys: p.named(p.keys, destinations)}, mode, plan.ChangeTTLs)
	if err != nil {
		return err
	}
	p.review(&plan.Plan{Changes: planned.Changes[:planned.Writes], Warnings: planned.Warnings})
	return p.addChanges(planned.Changes)
}

// delete lists the keys without their values. Owned counts those with a lease or TTL, which are deleted too.
func (p *planner) delete() error {
	all := p.walk(p.keys, string(p.Prefix), "", func(string) bool { return p.forRelease })
	if p.Keys != nil {
		all = p.selected(p.keys, p.Selection)
	}
	listed := func(yield func(plan.Key, error) bool) {
		shownBytes := 0
		all(func(k plan.Key, err error) bool {
			if p.Keys == nil && plan.IsInternal(k.Name, string(p.Prefix)) {
				return yield(k, err)
			}
			if p.response.Keys++; len(p.response.Changes) < reviewMax && shownBytes < pageBytesMax {
				shownBytes += len(k.Name)
				p.response.Changes = append(p.response.Changes, apiclient.PlannedChange{Key: []byte(k.Name), Before: []byte{}})
			}
			if k.Owned() {
				p.response.Owned++
			}
			if err == nil {
				err = p.noteStages(k.Name)
			}
			return yield(k, err)
		})
	}
	if p.Keys != nil || p.forRelease {
		planned, err := plan.Delete(listed)
		if err != nil {
			return err
		}
		return p.addChanges(planned.Changes)
	}
	span, _ := state.Span{End: []byte{0}}.Below(string(p.Prefix))
	if len(span.Key) == 0 {
		span.Key = []byte{0} // a request must name a key
	}
	planned, err := plan.DeleteRange(span.Key, span.End, int64(p.keys.Revision), listed)
	if err != nil {
		return err
	}
	p.response.Warnings = append(p.response.Warnings, planned.Warnings...)
	return p.addSteps(slices.Values(planned.Steps))
}

func (p *planner) restore() error {
	if p.At < 1 || (p.Until != 0 && p.Until < p.At) {
		return invalid("at must be a revision, and until must not be before it")
	}
	then, err := p.view.Keys(p.At)
	if err != nil {
		return err
	}
	until, err := p.view.Keys(p.Until)
	if err != nil {
		return err
	}
	var later plan.Differences
	if until.Revision < p.keys.Revision {
		later = p.changed(until, p.keys, p.Selection)
	}
	prefix := string(p.Prefix)
	if p.Keys != nil {
		prefix = plan.InternalPrefix
	}
	planned, err := plan.Restore(prefix, p.changed(then, until, p.Selection), later, plan.ChangeTTLs)
	if err != nil {
		return err
	}
	p.response.Later = planned.Later
	return p.describe(&planned.Plan)
}

func (p *planner) describe(planned *plan.Plan) error {
	p.review(planned)
	return p.addChanges(planned.Changes)
}

// review adds what the user sees before confirming.
func (p *planner) review(planned *plan.Plan) {
	r := &p.response
	r.Keys, r.Owned, r.Warnings = len(planned.Changes), planned.Owned, append(r.Warnings, planned.Warnings...)
	for c := range planned.ForReview() {
		if c.Conflict != plan.None {
			r.Conflicts++
		}
		if c.Delete {
			r.Deletions++
		}
		if len(r.Changes) == reviewMax {
			continue
		}
		shown := apiclient.PlannedChange{Key: []byte(c.Key), Conflict: c.Conflict.String()}
		if c.Revision != 0 {
			shown.Before = append([]byte{}, c.Before...)
		}
		if !c.Delete {
			shown.Value = append([]byte{}, c.Value...)
		}
		r.Changes = append(r.Changes, shown)
	}
}

// checkSize fails if one of the changes alone exceeds the size of a transaction.
func checkSize(changes []plan.Change, bytesMax int) error {
	if largest := plan.Largest(changes); proto.Size(plan.Txn([]plan.Change{largest})) > bytesMax {
		return invalid("%v", plan.TooLarge(largest))
	}
	return nil
}

func (p *planner) addChanges(changes []plan.Change) error {
	if err := checkSize(changes, p.bytesMax); err != nil {
		return err
	}
	size := 0
	for i := range changes {
		size += changes[i].Size()
		if err := p.noteStages(changes[i].Key); err != nil {
			return err
		}
	}
	if size > sourceBytesMax {
		return errTooManyKeys
	}
	if p.response.Conflicts > 0 && !p.Force {
		return nil
	}
	if p.forRelease {
		p.changes = changes
		return nil
	}
	if p.response.Invalid && !p.Force { // a release has the parameter validate instead
		return nil
	}
	if err := p.addSteps(p.limits.Steps(changes)); err != nil || len(p.response.Steps) < 2 {
		return err
	}
	return p.checkQuotas(p.view, changes, false) // a quota would leave the changes half done
}

// checkQuotas fails if the changes exceed a quota that the user may see.
func (r *request) checkQuotas(view *state.View, changes []plan.Change, withOverhead bool) error {
	access, err := r.gate.Auth.Access(r.ctx, view)
	if err != nil {
		return err
	}
	var quotas []plan.Quota
	for _, q := range view.Quotas() {
		if span, _ := (state.Span{End: []byte{0}}).Below(q.Prefix); access.Read(span.Key, span.End) == nil {
			u := view.QuotaUsage(q.Prefix)
			quotas = append(quotas,
				plan.Quota{Prefix: q.Prefix, Keys: u.Keys, KeysMax: q.Keys, Bytes: u.Bytes, BytesMax: q.Bytes})
		}
	}
	var exceeded *plan.QuotaError
	if errors.As(plan.CheckQuotas(quotas, changes, withOverhead), &exceeded) {
		return invalid("%v; an administrator can raise it: kvorum %s", exceeded, exceeded.Remedy)
	}
	return nil
}

// addSteps adds transactions. It fails unless the user may execute all of them, so that a missing permission cannot
// leave a change half done.
func (p *planner) addSteps(steps iter.Seq[plan.Step]) error {
	access, err := p.gate.Auth.Access(p.ctx, p.view)
	if err != nil {
		return err
	}
	for step := range steps {
		if err := cmp.Or(p.ctx.Err(), access.Txn(step.Txn)); err != nil {
			return err
		}
		txn, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(step.Txn)
		if err != nil {
			return err
		}
		p.response.Steps = append(p.response.Steps, apiclient.PlannedStep{Keys: step.Keys, Txn: txn})
	}
	return nil
}
