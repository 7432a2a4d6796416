package queueplan

import (
	"encoding/json"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/kvorum/kvorum/internal/protocol/queuepb"
)

// These results are part of format 11.
func TestParseRecord_KeepsWhatPrecedesADamage(t *testing.T) {
	const defaults = `{"enqueued":"0001-01-01T00:00:00Z","size":0,"attempts":0,"max_attempts":5}`
	const complete = `{"enqueued":"2027-01-01T00:00:00.12Z","size":3,"attempts":1,"max_attempts":2,` +
		`"worker":"\u003cw\"\\","taken":"2027-01-01T00:00:01Z","error":"é"}`
	for value, want := range map[string]string{
		complete:                             complete,
		"":                                   defaults,
		"[1]":                                defaults,
		`{"attempts":-1,"size":1}`:           defaults,
		`{"attempts":2147483648,"size":1}`:   defaults,
		`{"new":{"size":1},"size":1}`:        defaults,
		`{"worker":"unfinished\`:             defaults,
		`{"size":"1","worker":2}`:            defaults,
		`{"size":1,"attempts":x,"size":2}`:   strings.Replace(defaults, `"size":0`, `"size":1`, 1),
		" {\n\"new\" : \"x\",\t\"size\": 1}": strings.Replace(defaults, `"size":0`, `"size":1`, 1),

		`{"size":1,"error":"` + strings.Repeat("x", recordBytesMax) + `"}`: defaults,
	} {
		if got := string(ParseRecord([]byte(value)).Encode()); got != want {
			t.Errorf("%.80s becomes %s", value, got)
		}
	}
}

// Earlier versions read and write records with encoding/json.
func FuzzRecord(f *testing.F) {
	for _, text := range []string{"", "exit status 1", "\"\\\x00\n<é>\u2028", `{"size":1,"error":"\`, "\xff"} {
		f.Add(text, uint16(3))
	}
	type job struct {
		Enqueued    time.Time `json:"enqueued"`
		Size        int       `json:"size"`
		Attempts    int       `json:"attempts"`
		AttemptsMax int       `json:"max_attempts"`
		Worker      string    `json:"worker,omitempty"`
		Error       string    `json:"error,omitempty"`
	}
	f.Fuzz(func(t *testing.T, text string, n uint16) {
		if r := ParseRecord([]byte(text)); len(text) < recordBytesMax/2 && r.enqueued != "" && ParseRecord(r.Encode()) != r {
			t.Errorf("%q changes when it is stored again", text)
		}
		if !utf8.ValidString(text) || len(text) > 256 {
			return
		}
		want := job{Enqueued: time.UnixMilli(int64(n)).UTC(), Size: int(n), Attempts: int(n) + 1, AttemptsMax: int(n) + 2, Worker: text}
		stored, _ := json.Marshal(want)
		var got job
		want.Error = text
		if err := json.Unmarshal(ParseRecord(stored).WithError(text).Encode(), &got); err != nil || got != want {
			t.Errorf("%s becomes %+v: %v", stored, got, err)
		}
	})
}

// Earlier versions read records with encoding/json and with ParseRecord, which is unchanged.
func FuzzAutomaticID(f *testing.F) {
	f.Add([]byte("KEY7"))
	f.Add([]byte(`","automatic_id":"x"}`))
	f.Fuzz(func(t *testing.T, key []byte) {
		var plan Txn
		job := &queuepb.Job{Attempts: 3, Key: key[:min(len(key), 256)], Automatic: true}
		Keys("q/").writeJob(&plan, &queuepb.EnqueueCommand{Job: job}, 1, new(timeCache))
		value := plan.Ops[0].GetRequestPut().Value
		if len(plan.Ops) != 2 || !json.Valid(value) || AutomaticIDIn(value) != AutomaticID(job) {
			t.Errorf("%d operations store %s", len(plan.Ops), value)
		}
		if r := ParseRecord(value); r.AttemptsMax != 3 || AutomaticIDIn(r.WithError(string(key)).Encode()) != "" {
			t.Errorf("%s is parsed as %+v", value, r)
		}
	})
}
