package lock

import "testing"

func FuzzParseFence(f *testing.F) {
	for _, text := range []string{"backup:73", "a:b:1", ":1", "", "73", "a:", "a:0", "a:-1"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		fence, err := ParseFence(text)
		if again, _ := ParseFence(fence.String()); err == nil && (again != fence || fence.Token < 1) {
			t.Errorf("%q is accepted as %v", text, fence)
		}
	})
}
