package host

import "testing"

func TestShares_FitTogether(t *testing.T) {
	for memory := int64(256 << 20); memory < 1<<40; memory += memory / 10 {
		m := MemberLimitsFor(memory, memory)
		sum := m.ValueCache + m.AwaitedLog + m.Clients/5*7 + m.PendingWrites + m.LargeRequests
		if sum+memory/indexPart > HeapLimit(memory) {
			t.Errorf("a member with %d MiB has shares of %d MiB: %+v", memory>>20, sum>>20, m)
		}
		p := proxyLimitsFor(memory, memory)
		if sum := p.Clients + max(p.OneResponse, p.LargeRanges); sum>>20 > HeapLimit(memory)>>20+1 {
			t.Errorf("a proxy with %d MiB has shares of %d MiB: %+v", memory>>20, sum>>20, p)
		}
	}
}
