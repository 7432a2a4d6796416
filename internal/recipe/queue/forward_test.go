package queue

import (
	"context"
	"errors"
	"io"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/format/queuepb"
)

type fakeMember struct {
	Member
	store    coord.Store
	standing Standing
	hasQuota bool
	call     func(batch []byte) ([]byte, error)
}

func (m *fakeMember) StoreOf(*queuepb.Caller) coord.Store { return m.store }
func (m *fakeMember) Standing() Standing                  { return m.standing }
func (m *fakeMember) HasQuota(string) bool                { return m.hasQuota }

func (m *fakeMember) CallLeader(_ context.Context, _ uint64, batch []byte) ([]byte, error) {
	return m.call(batch)
}

// atFollower returns a client of a member in term 1, whose batches go to call.
func (c client) atFollower(call func([]byte) ([]byte, error)) client {
	c = c.atNewHost()
	c.module.RunAt(&fakeMember{store: c.store.Store, standing: Standing{Term: 1, Follows: true}, call: call})
	c.caller = c.module.callerFor(new(queuepb.Caller))
	return c
}

func (c client) serveInTerm(term uint64, batch []byte) {
	m := c.atNewHost().module
	m.RunAt(&fakeMember{store: c.store.Store, standing: Standing{Term: term}})
	_, err := m.ServeBatch(c.t.Context(), batch)
	c.check(err)
}

var keyed = Put{Key: "k", KeyTTL: time.Minute}

func TestForward_LostResponseAddsOneJob(t *testing.T) {
	for delay, want := range map[time.Duration]error{time.Second: nil, 2 * time.Minute: errOutdated} {
		withQueue(t, func(t *testing.T, c client) {
			follower := c.atFollower(func(batch []byte) ([]byte, error) {
				c.serveInTerm(1, batch)
				time.Sleep(delay)
				return nil, io.EOF
			})
			if _, err := follower.module.Put(t.Context(), follower.caller, name, keyed); err != want {
				t.Errorf("after %v: %v, want %v", delay, err, want)
			}
			c.wantCounts(Info{Waiting: 1, Total: 1})
		})
	}
}

func TestForward_FrozenLeaderDropsItsBatch(t *testing.T) {
	withQueue(t, func(t *testing.T, c client) {
		var unread []byte
		c.atFollower(func(batch []byte) ([]byte, error) { unread = batch; return nil, context.Canceled }).put(keyed)
		time.Sleep(2 * keyed.KeyTTL)
		c.serveInTerm(2, unread)
		c.wantCounts(Info{Waiting: 1, Total: 1})
	})
}

func TestForward_AsksAnEarlierLeaderOnlyNowAndThen(t *testing.T) {
	withQueue(t, func(t *testing.T, c client) {
		calls := 0
		follower := c.atFollower(func([]byte) ([]byte, error) { calls++; return nil, errors.ErrUnsupported })
		follower.put(keyed)
		follower.take(Take{}, 1)
		time.Sleep(uplinkPause)
		follower.put(keyed)
		if calls != 2 {
			t.Errorf("%d calls", calls)
		}
	})
}
