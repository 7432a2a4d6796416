package watch

import (
	"slices"
	"time"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// progress decides when a stream reports how far its watchers are (WA3).
type progress struct {
	requested bool // the client asked for the position of all watchers
	interval  time.Duration
	reports   []report // in the order in which they are due
	live      int      // the number of reports after those of canceled cursors were last removed
	now       time.Time
	timer     *time.Timer // nil until the first report
	fires     time.Time   // when timer fires
}

// report is due when a cursor has been idle since the last one.
type report struct {
	cursor *cursor
	due    time.Time // zero until the clock was read
	forced bool      // it is sent even if the cursor has not been idle
}

func (p *progress) add(c *cursor) {
	if len(p.reports) > 2*p.live { // a stream may create and cancel many watchers within one interval
		p.reports = slices.DeleteFunc(p.reports, func(r report) bool { return r.cursor.canceled })
		p.live = len(p.reports)
	}
	p.reports = append(p.reports, report{cursor: c})
}

// force makes all reports due.
func (p *progress) force() {
	now := time.Now()
	for i := range p.reports {
		p.reports[i].due, p.reports[i].forced = now, true
	}
}

// next returns the next report, if one is due. Every event up to head was sent
// to the synced cursors; synced reports whether those are all.
func (p *progress) next(head state.Revision, synced bool) (Message, bool) {
	if p.requested && synced {
		p.requested = false
		return Message{ID: NoID, Revision: head}, true
	}
	for len(p.reports) > 0 && !p.reports[0].due.After(p.now) {
		c, forced := p.reports[0].cursor, p.reports[0].forced
		p.reports = p.reports[1:]
		if c.canceled {
			continue
		}
		p.reports = append(p.reports, report{cursor: c, due: p.now.Add(p.interval)})
		idle := !c.busy
		c.busy = false
		if (idle || forced) && !c.unsynced && c.from <= head+1 {
			return Message{ID: c.id, Revision: head}, true
		}
	}
	return Message{}, false
}

// tick reads the clock if there are reports, sets the timer to the first, and reports
// whether it is due.
func (p *progress) tick() (due bool) {
	if len(p.reports) == 0 {
		return false
	}
	p.now = time.Now()
	for i := len(p.reports) - 1; i >= 0 && p.reports[i].due.IsZero(); i-- {
		p.reports[i].due = p.now.Add(p.interval)
	}
	first := p.reports[0].due
	if !first.After(p.now) {
		return true
	}
	if !p.fires.Equal(first) {
		p.fires = first
		if p.timer == nil {
			p.timer = time.NewTimer(first.Sub(p.now))
		} else {
			p.timer.Reset(first.Sub(p.now))
		}
	}
	return false
}

// fired returns a channel that receives when a report is due.
func (p *progress) fired() <-chan time.Time {
	if p.timer == nil {
		return nil
	}
	return p.timer.C
}

func (p *progress) stop() {
	if p.timer != nil {
		p.timer.Stop()
	}
}
