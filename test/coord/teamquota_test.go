//go:build process

package coord

import (
	"math/rand/v2"
	"regexp"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
)

func TestQuota_CoversQueuesAndServicesByName(t *testing.T) {
	testenv.Full(t)
	root, _ := shared(t)
	ann := root.as("ann")
	shows := func(command string, rows ...string) bool {
		output := root.run(command)
		for _, row := range rows {
			if !regexp.MustCompile("(?m)" + row).MatchString(output) {
				return false
			}
		}
		return true
	}
	root.run("kvorum quota set --queue mail --bytes 1KiB")
	root.run("kvorum quota set --service web --keys 1")
	ann.send("POST queues/mail", strings.Repeat("x", 2000), 429, noSpace)
	ann.send("POST queues/other", strings.Repeat("x", 2000), 201, "")
	register := func(id string) int {
		return ann.try(t.Context(), "PUT services/web/"+id+"?addr=127.0.0.1:80&ttl=600", "").Status
	}
	if first, second := register("a"), register("b"); first >= 300 || second != 429 {
		t.Errorf("two instances with a quota of one key have the statuses %d and %d", first, second)
	}

	if !shows("kvorum quota list", ` NAME$`, `^/kvorum/queues/mail/ .* queue mail$`, ` service web$`, ` service web \(records\)$`) {
		t.Error(root.run("kvorum quota list"))
	}
	if !shows("kvorum top --by prefix", `^queue other `, `^service web +\d`, `^/kvorum/ `) {
		t.Error(root.run("kvorum top --by prefix"))
	}

	root.run("kvorum quota delete --service web")
	root.run("kvorum quota delete --queue mail")
	if status := register("b"); status >= 300 || !shows("kvorum quota list", "^No quotas$") {
		t.Errorf("without quotas, an instance has the status %d", status)
	}
}

func TestQuota_DoesNotCountFinishedJobs(t *testing.T) {
	root, _ := start(t)
	root.run("kvorum quota set --queue mail --bytes 4KiB")
	for _, s := range []site{root, root.proxy()} {
		for range 20 {
			s.send("POST queues/mail", strings.Repeat("x", 500), 201, "")
			s.expect("DELETE "+s.expect("POST queues/mail/take", 200, "").claim("mail"), 204, "")
		}
	}
	if findings := root.expect("GET findings", 200, "").Body; strings.Contains(findings, "prefix-quota") {
		t.Errorf("the empty queue has a finding: %s", findings)
	}
}

func TestQuota_KeepsTheHistoryOfAQueueFromFillingTheStore(t *testing.T) {
	testenv.Full(t)
	s, _ := start(t, "--quota-backend-bytes=16777216")
	s.run("kvorum quota set --queue mail --bytes 1MiB")
	value, random := make([]byte, 100<<10), rand.NewChaCha8([32]byte{})
	r := response{Status: 200}
	for r.Status < 300 {
		_, _ = random.Read(value)
		r = s.try(t.Context(), "PUT kv?key=/kvorum/queues/mail/x", string(value))
	}
	if !strings.Contains(r.Body, noSpace) {
		t.Fatalf("%d %s", r.Status, r.Body)
	}
	s.send("POST queues/mail", string(value), 429, noSpace)
	s.send("POST queues/other", "job", 201, "")
	s.send("PUT kv?key=/other", string(value), 200, "")
}

func TestQuota_StopsABusyQueueBeforeAnyOther(t *testing.T) {
	testenv.Full(t)
	s, _ := start(t, "--quota-backend-bytes=16777216")
	s.run("kvorum quota set --queue busy --bytes 1MiB")
	s.send("POST queues/busy", "waiting", 201, "")
	job, random := make([]byte, 200<<10), rand.NewChaCha8([32]byte{})
	jobs := 0
	for ; ; jobs++ {
		_, _ = random.Read(job)
		if r := s.try(t.Context(), "POST queues/busy", string(job)); r.Status != 201 {
			if r.Status != 429 {
				t.Fatalf("the busy queue was stopped with %d %s", r.Status, r.Body)
			}
			break
		}
		s.expect("DELETE "+s.expect("POST queues/busy/take", 200, "").claim("busy"), 204, "")
	}
	if jobs < 15 {
		t.Errorf("the queue was stopped after %d jobs, before the store was half full", jobs)
	}
	s.send("POST queues/other", "job", 201, "")
	s.expect("DELETE "+s.expect("POST queues/busy/take", 200, "").claim("busy"), 204, "")
	s.expect("GET findings", 200, "prefix-quota-almost-used.*compact")
}
