package mvcc

import "testing"

func TestOldBytes_AreWhatASweepFrees(t *testing.T) {
	r := rotation{t, emptyStore(t)}
	s, meter := r.store, &Meter{Prefix: "b"}
	s.SetMeters(Meters{meter})
	s.Start(meter)
	for upto := Revision(20); upto < 500; upto += 13 { // some of these are deletions
		r.write(int(upto+10-s.View().Revision), nil)
		old := s.OldBytes(upto)
		s.MeasureOld(meter, upto)
		oldOfPrefix := meter.OldBytes()
		r.write(2, nil)

		size, sizeOfPrefix := s.Size(), meter.bytes.Load()
		r.sweep(upto - 5)
		if left := s.OldBytes(upto); left != s.Freeable(upto) {
			t.Fatalf("at %d, %d bytes remain old after a partial sweep, want %d", upto, left, s.Freeable(upto))
		}
		r.sweep(upto)
		if freed, ofPrefix := size-s.Size(), sizeOfPrefix-meter.bytes.Load(); freed != old || ofPrefix != oldOfPrefix {
			t.Fatalf("at %d, the sweeps have freed %d bytes and %d of the prefix, want %d and %d", upto, freed, ofPrefix, old, oldOfPrefix)
		}
	}
	var history int64
	s.Sizes("", func(_ string, u Usage) bool { history += u.HistoryBytes; return true })
	if got := s.HistoryBytes(); got != history {
		t.Errorf("the history has %d bytes, want %d", got, history)
	}
}
