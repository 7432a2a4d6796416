package linear

import (
	"encoding/json"
	"flag"
	"os"
	"slices"
	"testing"
	"time"
)

func read(t *testing.T, file string) (history []Operation) {
	t.Helper()
	text, err := os.ReadFile(file)
	if err == nil {
		err = json.Unmarshal(text, &history)
	}
	if err != nil {
		t.Fatal(err)
	}
	return history
}

var historyFlag = flag.String("history", "", "a file for TestHistories to check instead")

// The history in testdata is from a cluster whose leader was paused and was then
// made to answer one read with old data. That read is its last operation.
func TestHistories(t *testing.T) {
	if file := *historyFlag; file != "" {
		history := read(t, file)
		t.Logf("%d operations", len(history))
		for _, err := range []error{Order(history), Check(history, time.Minute)} {
			if err != nil {
				t.Error(err)
			}
		}
		return
	}
	history := read(t, "testdata/a-stale-read.json")
	if Order(history) == nil || Check(history, time.Minute) == nil {
		t.Error("a stale read was not noticed")
	}
	slices.SortFunc(history, func(a, b Operation) int { return int(a.Call - b.Call) })
	history = history[:len(history)-1]
	for _, err := range []error{Order(history), Check(history, time.Minute)} {
		if err != nil {
			t.Error(err)
		}
	}
}
