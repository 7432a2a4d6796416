package health

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"testing"
	"time"
)

// older answers like a member of the version that had two calls. console says whether it serves the
// HTTP API, without which it did not know the first one.
func older(console bool) Call {
	return func(_ context.Context, method string, _ []byte) ([]byte, error) {
		switch {
		case method == "report" && console:
			return []byte(`{"version":"0.9","started":"2026-12-24T10:00:00Z","certificate_expires":"0001-01-01T00:00:00Z","clock":"2026-12-24T11:00:00Z",
				"term":3,"committed":17,"total":100,"used":90,"sync_ms":null,"connections":4,"watchers":5,"plans":[{"action":"replace-member","member":7,"text":"m4 replaces m2"}],
				"machine":{"file_system":"ext4"},"settings":{"enable-v2":"true"},"logs":{"7":17}}`), nil
		case method == "condition":
			return []byte(`{"spare":60000000000,"syncs":{"count":9,"seconds":0.5},"reaches":[7,8]}`), nil
		}
		return nil, errors.New("unknown method")
	}
}

func TestAsk_OlderVersion(t *testing.T) {
	f, err := Ask(t.Context(), older(true))
	if err != nil || f.Version != "0.9" || f.Logs[7] != 17 || f.Machine.FileSystem != "ext4" || len(f.Plans) != 1 || f.Plans[0].Member != 7 {
		t.Errorf("%+v, %v", f, err)
	}
	for _, console := range []bool{true, false} {
		f, err := AskBriefly(t.Context(), older(console))
		if err != nil || f.Spare != time.Minute || f.Syncs.Count != 9 || !slices.Equal(f.Reaches, []uint64{7, 8}) {
			t.Errorf("brief facts: %+v, %v", f, err)
		}
	}
}

// TestFacts_AreReadByOlderVersions reads today's facts into the fields, with their types, that members of
// the version with two calls expect.
func TestFacts_AreReadByOlderVersions(t *testing.T) {
	sync := 1.5
	encoded, err := json.Marshal(Facts{
		Term: 3, Committed: 17, Syncs: &Syncs{9, 0.5}, Reaches: []uint64{7}, Spare: time.Minute, Logs: map[uint64]uint64{1 << 63: 17},
		Plans: []Plan[uint64]{{"replace-member", 1 << 63, "m4 replaces m2"}}, Version: "1.0", Clock: time.Now(), Sync: &sync, Backup: &LastBackup{Error: "full"},
	})
	if err != nil {
		t.Fatal(err)
	}
	var report struct {
		Version string    `json:"version"`
		Clock   time.Time `json:"clock"`
		Sync    *float64  `json:"sync_ms"`
		Plans   []struct {
			Action string `json:"action"`
			Member uint64 `json:"member"`
		} `json:"plans"`
		Logs   map[uint64]uint64 `json:"logs"`
		Backup *struct {
			Error string `json:"error"`
		} `json:"backup"`
	}
	if err := json.Unmarshal(encoded, &report); err != nil || report.Version != "1.0" || report.Clock.IsZero() || *report.Sync != sync || report.Plans[0].Member != 1<<63 || report.Logs[1<<63] != 17 || report.Backup.Error != "full" {
		t.Errorf("%+v, %v", report, err)
	}
	var condition struct {
		Spare time.Duration `json:"spare"`
		Syncs struct {
			Count   uint64  `json:"count"`
			Seconds float64 `json:"seconds"`
		} `json:"syncs"`
		Reaches []uint64 `json:"reaches"`
	}
	if err := json.Unmarshal(encoded, &condition); err != nil || condition.Spare != time.Minute || condition.Syncs.Count != 9 || condition.Reaches[0] != 7 {
		t.Errorf("%+v, %v", condition, err)
	}
}
