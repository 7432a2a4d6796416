package coord

import (
	"fmt"
	"testing"
)

func TestWaits_KeepABoundedReserveForCallersThatHoldLittle(t *testing.T) {
	w := NewWaits(128, Exceeded("test", "wait less"))
	var ends []func()
	fill := func(caller string) (admitted int) {
		for ; ; admitted++ {
			done, err := w.Admit(Store{Caller: caller})
			if err != nil {
				return admitted
			}
			ends = append(ends, done)
		}
	}
	if leaked, other := fill("leaks"), fill("other"); leaked != 128 || other != 4 {
		t.Errorf("admitted %d requests of the first caller, and %d of the second", leaked, other)
	}
	for i := range 100 {
		fill(fmt.Sprint(i))
	}
	if len(ends) != 160 {
		t.Errorf("admitted %d requests in all", len(ends))
	}
	for _, done := range ends {
		done()
	}
	if w.total != 0 || len(w.byCaller) != 0 {
		t.Errorf("%d requests of %d callers are left", w.total, len(w.byCaller))
	}
}
