package plan

import (
	"errors"
	"testing"
)

func TestCheckQuotas(t *testing.T) {
	create, update := Change{Key: "q/k", Value: make([]byte, 7)}, Change{Key: "q/k", Revision: 5}
	drop := Change{Key: "q/k", Revision: 5, Delete: true}
	for _, test := range []struct {
		name     string
		quota    Quota
		changes  []Change
		rejected bool
		remedy   string
	}{
		{name: "no limit", changes: []Change{create}},
		{name: "exactly full", quota: Quota{Keys: 1, KeysMax: 2, BytesMax: 10}, changes: []Change{create}},
		{name: "other prefixes", quota: Quota{Keys: 2, KeysMax: 2}, changes: []Change{{Key: "0"}, {Key: "q"}, {Key: "r"}}},
		{name: "too many keys", quota: Quota{Keys: 1, KeysMax: 2}, changes: []Change{create, create}, remedy: " --keys 3"},
		{name: "an update above the limit", quota: Quota{Keys: 3, KeysMax: 2}, changes: []Change{update}},
		{name: "a deletion first", quota: Quota{Keys: 2, KeysMax: 2}, changes: []Change{drop, create}},
		{name: "a deletion last", quota: Quota{Keys: 2, KeysMax: 2}, changes: []Change{create, drop}, remedy: " --keys 3"},
		{name: "too many bytes", quota: Quota{BytesMax: 9}, changes: []Change{create}, remedy: " --bytes 1MiB"},
		{name: "a deletion above the limit", quota: Quota{Bytes: 20, BytesMax: 9}, changes: []Change{drop}},
		{name: "overhead after a rejection", quota: Quota{BytesMax: 10}, changes: []Change{create}, rejected: true,
			remedy: " --bytes 1MiB"},
		{name: "both limits", quota: Quota{Keys: 1, KeysMax: 1, BytesMax: 10}, changes: []Change{create},
			remedy: " --keys 2 --bytes 1MiB"},
	} {
		test.quota.Prefix = "q/"
		err := CheckQuotas([]Quota{{Prefix: "z/", KeysMax: 1}, test.quota, {Prefix: "a/"}}, test.changes, test.rejected)
		var exceeded *QuotaError
		if errors.As(err, &exceeded) != (test.remedy != "") || err != nil && exceeded.Remedy != "quota set q/"+test.remedy {
			t.Errorf("%s: %#v, want the remedy %q", test.name, err, test.remedy)
		}
	}
}
