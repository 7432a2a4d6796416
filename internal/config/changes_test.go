package config

import "testing"

func TestReloaded_TakesOnlyLiveSettings(t *testing.T) {
	start, next := Defaults(), Defaults()
	next.Requests.MaxTxnOps, next.Requests.MaxRequestBytes = 7, 7

	want := start.Requests
	want.MaxTxnOps = 7
	if got := start.Reloaded(next).Requests; got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if changes := Changes(Defaults(), start); len(changes) > 0 {
		t.Errorf("the settings of the start have changed: %v", changes)
	}
}
