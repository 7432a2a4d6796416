package state

import (
	"math"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/timeline"
)

// Author is the cause of a revision: a user, or the end of a lease.
type Author = timeline.Author

// ClusterEvent is something that happened to the cluster, with a time in milliseconds since 1970.
type ClusterEvent = commandpb.ClusterEvent

// author returns the author of the revisions that a command makes.
func (c *Command) author() Author {
	expires := c.Kind == LeaseExpire || (c.Kind == Tree && c.Principal == Cluster)
	return Author{User: c.Principal.User, Expired: expires}
}

// Bounds of a timestamp. An event has at most eventBytesMax bytes of text.
const (
	stampEventsMax = timeline.EventsMax
	eventBytesMax  = 4 << 10
)

func (b *batch) timestamp(q *commandpb.TimestampRequest) (Outcome, error) {
	if q.Time <= 0 || len(q.Events) > stampEventsMax {
		return refuse(fault.Malformed), nil
	}
	for _, e := range q.Events {
		if len(e.GetKind())+len(e.GetTitle())+len(e.GetText()) > eventBytesMax {
			return refuse(fault.Malformed), nil
		}
	}

	var err error
	b.next.timeline, err = b.next.timeline.Stamp(&b.rows, b.rows.batch, b.keys.Revision(), q.Time, q.Events)

	return Outcome{}, err
}

// Timestamp returns the newest time that the leader has recorded, in milliseconds since 1970, and the revision at that
// time. Both are 0 if there is none.
func (v *View) Timestamp() (time int64, at Revision) { return v.timeline.Reading, v.timeline.Stamped }

// TimeOf returns the time before which a revision was made, in milliseconds since 1970, or 0 if it is not known. Usually it
// was made less than a second before. The revisions that follow up to until have the same time.
func (v *View) TimeOf(r Revision) (time int64, until Revision, err error) {
	time, err = Newest(v, func(v *View) (t int64, err error) {
		t, until, err = v.timeline.TimeOf(v.core.table, r)
		return t, err
	})
	return time, until, err
}

// AuthorOf returns the author of a revision that is not compacted. The revisions that follow up to until have the same
// author.
func (v *View) AuthorOf(r Revision) (author Author, until Revision, err error) {
	author, err = Newest(v, func(v *View) (a Author, err error) {
		a, until, err = v.timeline.AuthorOf(v.core.table, r)
		return a, err
	})
	return author, until, err
}

// RevisionAt returns the last revision that is known to have been made before a time in milliseconds since 1970, or 0 if that
// is not known. If the time is ambiguous, it returns the earliest candidate: see Clock.RevisionsAt.
func (v *View) RevisionAt(time int64) (Revision, error) {
	earliest, _, err := Clock{View: v, Now: math.MaxInt64}.RevisionsAt(time)
	return earliest, err
}

// Clock interprets the times in a view, some of which a wrong clock may have recorded.
type Clock struct {
	View *View
	Now  int64 // the caller's time, in milliseconds since 1970
}

// A Setback is a step back of the leader's clock.
type Setback = timeline.Setback

// RevisionsAt returns the bounds of the last revision that was made before a time; 0 means that none is known. The
// bounds differ if a setback has made the time ambiguous.
func (c Clock) RevisionsAt(time int64) (earliest, latest Revision, err error) {
	earliest, err = Newest(c.View, func(v *View) (r Revision, err error) {
		r, latest, err = v.timeline.RevisionsAt(v.core.table, time, c.Now)
		return r, err
	})
	return earliest, latest, err
}

// Setbacks returns the setbacks in the retained history, oldest first.
func (c Clock) Setbacks() ([]Setback, error) {
	return Newest(c.View, func(v *View) ([]Setback, error) { return v.timeline.Setbacks(v.core.table, c.Now) })
}

// WentBack reports whether a timestamp with the time Now would record a setback.
func (c Clock) WentBack() bool { return c.Now < c.View.timeline.Reading-timeline.SkewMax }

// ClusterEvents returns the last things that happened to the cluster, oldest first. The caller must not change them.
func (v *View) ClusterEvents() []*ClusterEvent { return v.timeline.Events() }
