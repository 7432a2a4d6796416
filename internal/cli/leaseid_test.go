package cli

import "testing"

func TestParseLeaseID_AcceptsTheDecimalIDsOfJSONOutput(t *testing.T) {
	for text, want := range map[string]int64{"10": 16, "694d81417acd4754": 0x694d81417acd4754, "7743658633568508579": 7743658633568508579} {
		if id, err := new(App).ParseLeaseID(text); err != nil || int64(id) != want {
			t.Errorf("%s: %d, %v", text, id, err)
		}
	}
	for text, a := range map[string]*App{"7743658633568508579": {Called: Etcdctl}, "9999999999999999": {}, "x": {}} {
		if id, err := a.ParseLeaseID(text); err == nil {
			t.Errorf("%s is accepted as %d", text, id)
		}
	}
}
