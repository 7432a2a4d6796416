package queue

import (
	"fmt"
	"net/http"
	"testing"
)

// addDead adds a job, and lets its only attempt fail.
func (c client) addDead() {
	c.t.Helper()
	c.release(c.take(Take{}, c.put(Put{Attempts: 1}).ID), Release{})
}

func (c client) listDead() Page {
	c.t.Helper()
	p, err := Dead(c.t.Context(), c.store.Store, name, 0)
	c.check(err)
	return p
}

func TestRepair_IsRefusedIfTheListedJobsHaveChanged(t *testing.T) {
	withQueue(t, func(t *testing.T, c client) {
		do := c.store.Routes(c.module)
		const q = " /api/v1/queues/q"
		stateOf := func(p Page) string { return fmt.Sprintf("?revision=%d&count=%d", p.Revision, p.Remaining) }
		refusesAll := func(p Page) {
			t.Helper()
			do("POST"+q+"/retry"+stateOf(p), "", http.StatusConflict)
			do("DELETE"+q+"/dead"+stateOf(p), "", http.StatusConflict)
		}
		c.addDead()
		c.addDead()
		listed := c.listDead()
		c.addDead()
		refusesAll(listed)

		listed = c.listDead()
		do("DELETE"+q+"/dead/3", "", http.StatusOK)
		refusesAll(listed)

		// A job dies again, so that the number stays the same.
		listed = c.listDead()
		do("POST"+q+"/retry/1", "", http.StatusOK)
		c.release(c.take(Take{}, 1), Release{})
		refusesAll(listed)
		at := fmt.Sprint("?revision=", listed.Revision)
		do("DELETE"+q+"/dead/1"+at, "", http.StatusConflict)
		do("POST"+q+"/retry/1"+at, "", http.StatusConflict)
		refusesAll(Page{Revision: listed.Revision + 1000, Remaining: 2})
		c.wantCounts(Info{Dead: 2, Total: 3})

		// Changes of other jobs do not matter.
		do("DELETE"+q+"/dead/2"+at, "", http.StatusOK)
		do("DELETE"+q+"/dead/2"+at, "", http.StatusNotFound)
		listed = c.listDead()
		c.put(Put{})
		do("POST"+q+"/retry"+stateOf(listed), "", http.StatusOK)
		c.wantCounts(Info{Waiting: 2, Total: 4})
	})
}

func TestRepair_LeavesAJobThatDiesBetweenItsPages(t *testing.T) {
	withQueue(t, func(t *testing.T, c client) {
		const total = PageMax + 1
		for range total {
			c.addDead()
		}
		listed := c.listDead()
		sel := selection{id: All, revision: listed.Revision, count: listed.Remaining}
		n, err := changeDead(t.Context(), c.store.Store, name, sel, func(int64) { c.addDead() }, deleteBody)
		if n != total || err != nil {
			t.Errorf("discarded %d jobs, want %d: %v", n, total, err)
		}
		c.wantCounts(Info{Dead: 2, Total: total + 2})
	})
}
