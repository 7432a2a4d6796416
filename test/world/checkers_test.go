//go:build process

package world

import "testing"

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
