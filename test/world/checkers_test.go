package world

import (
	"testing"
	"time"

	"github.com/kvorum/kvorum/test/linear"
)

func TestHistory_CheckersFindEachFault(t *testing.T) {
	const key = keysPrefix + "0/0"
	put := func(value string, revision int64) linear.Operation {
		at := time.Duration(revision) * time.Second
		return linear.Operation{Kind: linear.Put, Key: key, Value: value, Revision: revision, Call: at, Return: at}
	}
	get := func(value string, revision int64) linear.Operation {
		return linear.Operation{Kind: linear.Get, Key: key, Seen: value, SeenAt: revision, Revision: 9, Call: time.Hour, Return: time.Hour}
	}
	unanswered := linear.Operation{Kind: linear.Put, Key: key, Value: "c", Unknown: true}
	for name, test := range map[string]struct {
		last   linear.Operation
		events []event
		broken guarantee // 0: none
	}{
		"correct":                  {get("b", 3), []event{{2, "a"}, {3, "b"}}, 0},
		"a write without response": {get("c", 4), []event{{2, "a"}}, 0},
		"a stale read":             {get("a", 2), nil, linearizableKeys},
		"a repeated write":         {get("b", 3), []event{{2, "a"}, {3, "b"}, {4, "a"}}, writesOnce},
		"a missing event":          {get("b", 3), []event{{3, "b"}}, completeWatches},
		"a repeated event":         {get("b", 3), []event{{2, "a"}, {3, "b"}, {3, "b"}}, completeWatches},
	} {
		h := history{
			operations: []linear.Operation{put("a", 2), put("b", 3), unanswered, test.last},
			watches:    []*watchRecord{{from: 2, events: test.events}},
		}
		results := map[guarantee]error{
			linearizableKeys: h.checkLinearizable(), writesOnce: h.checkWritesOnce(), completeWatches: h.checkWatches(),
		}
		for g, err := range results {
			if (err != nil) != (g == test.broken) {
				t.Errorf("%s: G%d yields %v", name, g, err)
			}
		}
	}
}

func TestJobs_CheckersFindLostAndRepeatedJobs(t *testing.T) {
	var js jobs
	js.enqueued("a", 1, true, true)
	done := js.doneCheck()
	js.delivered("a", 1, false)
	if done() == nil {
		t.Error("a job counts as done although its only attempt has failed")
	}
	js.delivered("a", 1, true)
	if done() != nil || js.checkOnce() != nil {
		t.Errorf("a second attempt yields %v and %v", done(), js.checkOnce())
	}
	js.delivered("a", 2, true)
	if js.checkOnce() == nil {
		t.Error("a job with two IDs passes")
	}
}
